// Package sse reads server-sent events whose lines end with LF or CRLF.
package sse

import (
	"bufio"
	"bytes"
	"cmp"
	"io"
)

const eventBytesMax = 16 << 20

// Event is a named event with its data.
type Event struct {
	Name string
	Data []byte
}

// Reader splits a stream into events.
type Reader struct{ lines *bufio.Scanner }

// NewReader returns a Reader for r.
func NewReader(r io.Reader) Reader {
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, eventBytesMax)
	return Reader{lines}
}

// Next returns the next event, or [io.EOF]. An event that the stream cuts short is dropped.
func (r Reader) Next() (Event, error) {
	var event Event
	for r.lines.Scan() {
		field, value, _ := bytes.Cut(r.lines.Bytes(), []byte(":"))
		value = bytes.TrimPrefix(value, []byte(" "))
		switch isBlank := len(r.lines.Bytes()) == 0; {
		case isBlank && event.Data != nil:
			event.Data = event.Data[:len(event.Data)-1]
			return event, nil
		case isBlank:
			event = Event{}
		case len(event.Data)+len(value) > eventBytesMax:
			return Event{}, bufio.ErrTooLong
		case string(field) == "event":
			event.Name = string(value)
		case string(field) == "data":
			event.Data = append(append(event.Data, value...), '\n')
		}
	}
	return Event{}, cmp.Or(r.lines.Err(), io.EOF)
}
