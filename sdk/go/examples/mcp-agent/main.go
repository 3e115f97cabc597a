// Mcp-agent calls a tool of a peer's stateless MCP server for each line of input, wherever that
// server runs at the time:
//
//	echo 'add {"a": 2, "b": 3}' | go run . calculator
package main

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	"agent.internal/homing"
)

const call = `{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":%q,"arguments":%s}}`

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: mcp-agent PEER")
	}
	me, peer := must(homing.Connect(context.Background())), os.Args[1]
	transport := me.Transport()
	transport.DisableKeepAlives = true // An idle connection may lead to the previous machine.
	client := &http.Client{Transport: transport}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		if err := me.WaitFor(ctx, peer); err != nil { // The server may be moving right now.
			log.Fatal(err)
		}
		tool, arguments, _ := strings.Cut(lines.Text(), " ")
		body := strings.NewReader(fmt.Sprintf(call, tool, cmp.Or(arguments, "{}")))
		request := must(http.NewRequestWithContext(ctx, "POST", "agent://"+peer+"/mcp/mcp", body))
		request.Header.Set("Content-Type", "application/json")
		request.Header.Set("Accept", "application/json, text/event-stream")
		response := must(client.Do(request))
		fmt.Printf("%s\n", must(io.ReadAll(response.Body)))
		response.Body.Close()
		cancel()
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
