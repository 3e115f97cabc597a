package sse

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

func FuzzDataSurvivesCommentsAndSplitReads(f *testing.F) {
	for _, data := range []string{"", `{"a": 1}`, " two\n\nlines", "data: x"} {
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data string) {
		NewReader(strings.NewReader(data)).Next()
		lines := "data: " + strings.ReplaceAll(data, "\n", "\r\ndata: ")
		text := ": idle\n\nevent: message\n" + lines + "\r\n\ndata: cut short\n"
		events := NewReader(iotest.HalfReader(strings.NewReader(text)))
		if got, err := events.Next(); got.Name != "message" || string(got.Data) != data {
			t.Fatalf("got %q and %v, want %q", got, err, data)
		}
		if got, err := events.Next(); err != io.EOF {
			t.Fatalf("got %q and %v, want the end", got, err)
		}
	})
}
