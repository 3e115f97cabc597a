package session

import (
	"encoding/binary"
	"io"
)

const (
	greeting     = "HSES\x01"
	dataBytesMax = 16 << 10
)

const (
	kindOpen byte = 1 + iota
	kindData
	kindAck
	kindEnd
	kindProbe
	kindReset
	kindClose
)

// bodyBytes holds the smallest and largest body of each kind of frame.
var bodyBytes = map[byte][2]uint32{
	kindOpen:  {29, 29},
	kindData:  {8 + 1, 8 + dataBytesMax},
	kindAck:   {8, 8},
	kindEnd:   {8, 8},
	kindProbe: {0, 0},
	kindReset: {1, 1},
	kindClose: {0, 0},
}

// Reason is why a session failed. Positive values are those of the reset frame.
type Reason int

// The reasons that this version knows.
const (
	Unreachable Reason = -1
	Unknown     Reason = 1
	Busy        Reason = 2
	Gone        Reason = 3
	Violation   Reason = 4
	Finished    Reason = 5
	TargetDown  Reason = 6
)

func (r Reason) Error() string {
	switch r {
	case Unreachable:
		return "the peer's program exited or was unreachable for too long"
	case Unknown:
		return "the peer's program was restarted or has given up on the connection"
	case Busy:
		return "the peer has too many resumable connections"
	case Violation:
		return "the two sides disagree about the session protocol"
	case Finished:
		return "the peer closed the connection"
	case TargetDown:
		return "the program behind the peer's service is down"
	default:
		return "the peer aborted the connection"
	}
}

type frame struct {
	kind byte
	body []byte
}

// opening is the body of an open frame.
type opening struct {
	Session  [16]byte
	Attempt  uint32
	Received uint64
	Resumes  bool
}

// readFrame fails with Violation if the frame is malformed.
func readFrame(r io.Reader) (frame, error) {
	var head [5]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return frame{}, err
	}
	length := binary.BigEndian.Uint32(head[1:])
	if limits, ok := bodyBytes[head[0]]; !ok || length < limits[0] || length > limits[1] {
		return frame{}, Violation
	}
	f := frame{head[0], make([]byte, length)}
	if _, err := io.ReadFull(r, f.body); err != nil {
		return frame{}, err
	}
	if f.kind == kindOpen && f.body[length-1] > 1 {
		return frame{}, Violation
	}
	return f, nil
}

// readOpening reads the first frame of a stream.
func readOpening(r io.Reader) (open opening, err error) {
	switch f, err := readFrame(r); {
	case err != nil:
		return open, err
	case f.kind == kindReset:
		return open, Reason(f.body[0])
	case f.kind != kindOpen:
		return open, Violation
	default:
		_, err = binary.Decode(f.body, binary.BigEndian, &open)
		return open, err
	}
}

func (f frame) position() uint64 { return binary.BigEndian.Uint64(f.body) }

// appendFrame appends a frame whose body consists of fixed-size values and byte slices.
func appendFrame(to []byte, kind byte, fields ...any) []byte {
	to = append(to, kind, 0, 0, 0, 0)
	start := len(to)
	for _, field := range fields {
		to, _ = binary.Append(to, binary.BigEndian, field)
	}
	binary.BigEndian.PutUint32(to[start-4:], uint32(len(to)-start))
	return to
}

func resetFrame(reason Reason) []byte { return appendFrame(nil, kindReset, byte(reason)) }
