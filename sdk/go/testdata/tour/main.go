// Tour uses streams, HTTP and gRPC from a module outside the checkout. It acts as the agent of
// $HOMING_HOME, and also serves as the worker whose directory is its argument.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"

	"agent.internal/homing"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

func main() {
	ctx := context.Background()
	worker := must(homing.Connect(ctx, homing.WithHome(os.Args[1])))
	ln := must(worker.Listen(ctx, "echo"))
	go http.Serve(must(worker.Listen(ctx, "http")), http.NotFoundHandler())
	server := grpc.NewServer()
	healthpb.RegisterHealthServer(server, health.NewServer())
	go server.Serve(must(worker.Listen(ctx, "rpc")))

	me := must(homing.Connect(ctx))
	conn := must(me.Dial(ctx, "worker", "echo"))
	defer conn.Close()
	fmt.Println(must(ln.Accept()).(*homing.Conn).Peer().Name)

	hc := &http.Client{Transport: me.Transport()}
	fmt.Println(must(hc.Get("http://worker.agent.internal")).StatusCode)

	cc := must(grpc.NewClient("passthrough:///worker", grpc.WithContextDialer(me.ContextDialer("rpc")),
		grpc.WithTransportCredentials(insecure.NewCredentials())))
	fmt.Println(must(healthpb.NewHealthClient(cc).Check(ctx, &healthpb.HealthCheckRequest{})).Status)

	_, err := me.Dial(ctx, "worker", "none")
	fmt.Println(errors.As(err, &homing.Error{}))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
