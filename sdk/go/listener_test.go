package homing_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"agent.internal/homing"
	"agent.internal/homing/homingtest"
)

func TestServers(t *testing.T) {
	planner, worker := pair(t)
	ctx, me := within(t), worker.Client
	transport := planner.Client.Transport()
	transport.DisableKeepAlives = true
	get := func(service string) (string, error) {
		response, err := (&http.Client{Transport: transport}).Get("agent://worker/" + service)
		if err != nil {
			return "", err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		return string(body), err
	}
	// A caller of a closed service waits for its restart, for as long as a request may take to finish.
	isServed := func(service string) bool {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		conn, err := planner.Client.Dial(ctx, "worker", service)
		if err == nil {
			conn.Close()
		}
		return err == nil
	}
	// Each function offers a handler as a service of a group, until the result is closed.
	ways := map[string]func(service, group string, handler http.HandlerFunc) (io.Closer, error){
		"listen": func(service, group string, handler http.HandlerFunc) (io.Closer, error) {
			listener, err := me.ListenShared(ctx, service, group, homing.AsHTTP())
			if err == nil {
				go http.Serve(listener, handler)
			}
			return listener, err
		},
		"expose": func(service, group string, handler http.HandlerFunc) (io.Closer, error) {
			server := httptest.NewServer(handler)
			t.Cleanup(server.Close)
			target := homing.Target{Kind: "url", URL: server.URL}
			return me.ExposeShared(ctx, homing.ExposeRequest{Name: service, Target: target}, group)
		},
	}
	for way, offer := range ways {
		t.Run(way+"/a group shares a service", func(t *testing.T) {
			var answers []string
			for i := range 2 {
				must(offer(way, "pool", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, i) }))(t)
			}
			for range 2 {
				answers = append(answers, must(get(way))(t))
			}
			equal(t, answers, []string{"0", "1"})
			wantError(t, errorOf(offer(way, "other", nil)), homing.ErrAlreadyExists)
			wantError(t, errorOf(offer(way+"-alone", "", nil)), homing.ErrUsage)
		})
		t.Run(way+"/closing lets a request finish", func(t *testing.T) {
			service, closers := way+"-slow", make(chan io.Closer, 1)
			closers <- must(offer(service, "pool", func(w http.ResponseWriter, _ *http.Request) {
				(<-closers).Close()
				for isServed(service) {
					time.Sleep(10 * time.Millisecond)
				}
				fmt.Fprint(w, "finished")
			}))(t)
			equal(t, must(get(service))(t), "finished")
		})
	}

	t.Run("Shutdown waits for a request", func(t *testing.T) {
		server, stopped := new(http.Server), make(chan error, 1)
		server.Handler = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			go func() { stopped <- server.Shutdown(ctx) }()
			homingtest.Eventually(t, func(ctx context.Context) error {
				return errorOf(me.Listen(ctx, "graceful"))
			})
			fmt.Fprint(w, "finished")
		})
		go server.Serve(listen(t, worker, "graceful"))
		equal(t, must(get("graceful"))(t), "finished")
		check(t, <-stopped)
	})

	t.Run("options that cannot apply are refused", func(t *testing.T) {
		for _, err := range []error{
			errorOf(me.Listen(ctx, "a", homing.AsHTTP(), homing.Resumable())),
			errorOf(me.ListenShared(ctx, "a", "pool", homing.Resumable())),
			errorOf(planner.Client.Dial(ctx, "worker", "listen", homing.AsHTTP())),
			errorOf(planner.Client.DialContext(ctx, "unix", "listen.worker.agent.internal")),
		} {
			wantError(t, err, homing.ErrUsage)
			equal(t, errors.As(err, new(net.Error)), true)
		}
	})
}
