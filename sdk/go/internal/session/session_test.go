package session

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"testing"
	"time"
)

func vectors(t testing.TB) (valid, invalid [][]byte) {
	var file struct{ Valid, Invalid []struct{ Frame string } }
	text, _ := os.ReadFile("../../../../spec/vectors/session.json")
	if err := json.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}
	var all [][]byte
	for _, vector := range append(file.Valid, file.Invalid...) {
		encoded, _ := hex.DecodeString(vector.Frame)
		all = append(all, encoded)
	}
	return all[:len(file.Valid)], all[len(file.Valid):]
}

func TestFramesMatchTheVectors(t *testing.T) {
	valid, invalid := vectors(t)
	for _, encoded := range valid {
		f, err := readFrame(bytes.NewReader(encoded))
		if err != nil || !bytes.Equal(appendFrame(nil, f.kind, f.body), encoded) {
			t.Errorf("%x: got %v and %v", encoded, f, err)
		}
	}
	for _, encoded := range invalid {
		if _, err := readFrame(bytes.NewReader(encoded)); err != Violation {
			t.Errorf("%x: got %v, want a violation", encoded, err)
		}
	}
}

func FuzzFramesKeepPositionsInOrder(f *testing.F) {
	valid, invalid := vectors(f)
	for _, encoded := range append(valid, invalid...) {
		f.Add(encoded)
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		s, l, reader := newSession(), new(link), bytes.NewReader(input)
		s.Write([]byte("hello"))
		s.CloseWrite()
		for next, err := readFrame(reader); err == nil && s.handle(l, next); {
			s.appendDue(nil, l)
			if s.out.acked > s.out.sent || s.out.sent > s.out.written {
				t.Fatalf("inconsistent positions: %+v", s.out)
			}
			next, err = readFrame(reader)
		}
	})
}

// fragile is a stream that breaks after it has written a number of bytes.
type fragile struct {
	net.Conn
	budget int
}

func (f *fragile) Write(p []byte) (int, error) {
	n, err := f.Conn.Write(p[:min(len(p), f.budget)])
	if f.budget -= n; n < len(p) {
		f.Close()
		return n, io.ErrClosedPipe
	}
	return n, err
}

func (f *fragile) Abort() error { return f.Close() }

func (f *fragile) ResumeWithin(error) time.Duration { return time.Minute }

func TestAnEchoSurvivesBreaksAtAnyByte(t *testing.T) {
	for seed := range byte(20) {
		source, host := rand.NewChaCha8([32]byte{seed}), NewHost()
		random := rand.New(source)
		data := make([]byte, random.IntN(8<<seed))
		source.Read(data)
		dial := func(context.Context) (Stream, error) {
			near, far := net.Pipe()
			budget := func() int { return 40 + random.IntN(len(data)/4+min(len(data), 40_000)+60) }
			go func(stream Stream) {
				if s := host.Accept(t.Context(), "peer", stream); s != nil {
					io.Copy(s, s)
					s.Close()
				}
			}(&fragile{far, budget()})
			return &fragile{near, budget()}, nil
		}
		first, _ := dial(t.Context())
		s, err := Open(t.Context(), first, dial)
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			s.Write(data)
			s.CloseWrite()
		}()
		echoed, err := io.ReadAll(s)
		if closeErr := s.Close(); err != nil || closeErr != nil || !bytes.Equal(echoed, data) {
			t.Fatalf("seed %d: %d of %d bytes, %v, %v", seed, len(echoed), len(data), err, closeErr)
		}
	}
}
