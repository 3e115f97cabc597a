// The Go half of run.py: "serve SOCKET" runs the servers, and "ROUTE SOCKET" measures one route.
//
// A connection's first byte selects the test: 'e' echoes, and 's' discards and then closes.
package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"time"

	"agent.internal/homing"
)

const (
	chunkBytes     = 256 << 10
	latencyTime    = 200 * time.Millisecond
	throughputTime = 800 * time.Millisecond
)

type stream interface {
	io.ReadWriter
	CloseWrite() error
}

type process struct {
	io.Reader
	io.WriteCloser
}

func (p process) CloseWrite() error { return p.Close() }

func main() {
	ctx, route, socket := context.Background(), os.Args[1], os.Args[2]
	me := must(homing.Connect(ctx))
	if route == "serve" {
		go serve(must(net.Listen("unix", socket)))
		go serve(must(me.Listen(ctx, "go")))
		fmt.Println("ready")
		io.Copy(io.Discard, os.Stdin)
		return
	}
	open := map[string]func() stream{
		"unix":    func() stream { return must(net.Dial("unix", socket)).(stream) },
		"daemon":  upgrade,
		"connect": connect,
		"go":      func() stream { return must(me.Dial(ctx, "worker", "go")).(stream) },
	}[route]
	fmt.Println(latency(open()), throughput(open()))
}

// upgrade opens a stream without any client code in the data path.
func upgrade() stream {
	conn := must(net.Dial("unix", os.Getenv("HOMING_HOME")+"/homing.sock"))
	fmt.Fprint(conn, "POST /v1/connect?peer=worker&service=bare HTTP/1.1\r\nHost: homing\r\n",
		"Connection: Upgrade\r\nUpgrade: homing-stream\r\n\r\n")
	response := must(http.ReadResponse(bufio.NewReader(conn), nil))
	if response.StatusCode != http.StatusSwitchingProtocols {
		log.Fatal(response.Status)
	}
	return conn.(stream)
}

func connect() stream {
	command := exec.Command(os.Getenv("HOMING_BIN"), "connect", "worker", "bare")
	return must(process{must(command.StdoutPipe()), must(command.StdinPipe())}, command.Start())
}

func serve(listener net.Listener) {
	for buffer := make([]byte, chunkBytes); ; {
		conn := must(listener.Accept())
		conn.Read(buffer[:1])
		echoes := buffer[0] == 'e'
		for n, err := conn.Read(buffer); err == nil; n, err = conn.Read(buffer) {
			if echoes {
				conn.Write(buffer[:n])
			}
		}
		conn.Close()
	}
}

// latency returns the median round trip of 64 bytes, in seconds.
func latency(s stream) float64 {
	defer finish(s)
	must(io.WriteString(s, "e"))
	var samples []float64
	for start, message := time.Now(), make([]byte, 64); time.Since(start) < latencyTime; {
		sent := time.Now()
		must(s.Write(message))
		must(io.ReadFull(s, message))
		samples = append(samples, time.Since(sent).Seconds())
	}
	slices.Sort(samples)
	return samples[len(samples)/2]
}

// throughput returns the bytes per second that reach the server.
func throughput(s stream) float64 {
	chunk := make([]byte, chunkBytes)
	// Write more than a pipe holds first, so that process startup is not timed.
	must(s.Write(append([]byte("s"), chunk...)))
	start, sent := time.Now(), 0
	for time.Since(start) < throughputTime {
		sent += must(s.Write(chunk))
	}
	finish(s)
	return float64(sent) / time.Since(start).Seconds()
}

func finish(s stream) {
	s.CloseWrite()
	must(io.ReadAll(s))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
