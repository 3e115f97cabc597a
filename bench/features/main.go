// The Go driver of run.py. Its argument is the file to save.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	"agent.internal/homing"
)

type object = map[string]any

func main() {
	ctx, file := context.Background(), os.Args[1]
	me, err := homing.Connect(ctx)
	if err != nil {
		log.Fatal(err)
	}
	web := &http.Client{Transport: me.Transport()}
	operations := map[string]func(text string) error{
		"message": func(text string) error { return only(me.Send(ctx, "worker", text)) },
		"event":   func(text string) error { return only(me.Publish(ctx, "news", text)) },
		"http":    func(text string) error { return post(web, "http://web.worker.agent.internal/", text) },
		"a2a": func(text string) error {
			message := object{"messageId": "1", "role": "ROLE_USER", "parts": []object{{"text": text}}}
			request := object{"jsonrpc": "2.0", "id": 1, "method": "SendMessage", "params": object{"message": message}}
			return post(web, "http://a2a.worker.agent.internal/a2a", request)
		},
		"tool": func(text string) error {
			call := homing.ToolCall{Server: "worker", Tool: "count", Arguments: object{"text": text}}
			return only(me.CallTool(ctx, call, nil))
		},
		"save": func(text string) error {
			written := os.WriteFile(file, fmt.Append(nil, time.Now().UnixNano(), text), 0o600)
			return errors.Join(written, only(me.PublishContent(ctx, homing.PublishContent{Name: "model", Path: file}, nil)))
		},
		"find": func(string) error { return only(me.Find(ctx, homing.FindRequest{Query: "letters"})) },
	}

	for {
		var feature string
		var size, count int
		if _, err := fmt.Scanln(&feature, &size, &count); err != nil {
			return
		}
		text, began := strings.Repeat("x", size), time.Now()
		for range count {
			if err := operations[feature](text); err != nil {
				log.Fatal(err)
			}
		}
		fmt.Println(time.Since(began).Seconds())
	}
}

func post(web *http.Client, url string, value any) error {
	body, err := json.Marshal(value)
	if err != nil {
		return err
	}
	response, err := web.Post(url, "application/json", bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	return only(io.Copy(io.Discard, response.Body))
}

func only[T any](_ T, err error) error { return err }
