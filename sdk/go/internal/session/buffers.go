package session

import "bytes"

const (
	// windowBytes limits the unacknowledged bytes in each direction.
	windowBytes   = 1 << 20
	batchBytesMax = 64 << 10
)

// sendBuffer keeps outgoing data until it is acknowledged. The end counts as one position.
type sendBuffer struct {
	unacked              bytes.Buffer
	acked, sent, written uint64
	ended                bool
}

func (b *sendBuffer) room() int { return windowBytes - b.unacked.Len() }

func (b *sendBuffer) write(p []byte) int {
	n, _ := b.unacked.Write(p[:min(len(p), b.room())])
	b.written += uint64(n)
	return n
}

func (b *sendBuffer) end() {
	if !b.ended {
		b.ended = true
		b.written++
	}
}

func (b *sendBuffer) isComplete() bool { return b.ended && b.acked == b.written }

// acknowledge reports whether the position is plausible.
func (b *sendBuffer) acknowledge(position uint64) bool {
	if position < b.acked || position > b.written {
		return false
	}
	b.unacked.Next(int(position - b.acked))
	b.acked, b.sent = position, max(b.sent, position)
	return true
}

// appendUnsent appends frames for data that the current stream has not carried yet.
func (b *sendBuffer) appendUnsent(to []byte) []byte {
	for b.sent < b.written && len(to) < batchBytesMax {
		data := b.unacked.Bytes()[b.sent-b.acked:]
		if data = data[:min(len(data), dataBytesMax)]; len(data) > 0 {
			to = appendFrame(to, kindData, b.sent, data)
			b.sent += uint64(len(data))
		} else {
			to = appendFrame(to, kindEnd, b.sent)
			b.sent++
		}
	}
	return to
}

// receiveBuffer holds incoming data until it is read. Like TCP, it acknowledges one window ahead
// of the reader, so that the sender can close before the reader has started.
type receiveBuffer struct {
	unread             bytes.Buffer
	consumed, received uint64
	ended              bool
}

// delivered returns the position to acknowledge.
func (b *receiveBuffer) delivered() uint64 { return min(b.received, b.consumed+windowBytes) }

func (b *receiveBuffer) isComplete() bool { return b.ended && b.delivered() == b.received }

// receive stores data, or the end if data is empty, and reports whether it was expected.
func (b *receiveBuffer) receive(position uint64, data []byte) bool {
	if b.ended || position != b.received || b.unread.Len()+len(data) > 2*windowBytes {
		return false
	}
	b.unread.Write(data)
	b.ended = len(data) == 0
	b.received += uint64(max(len(data), 1))
	return true
}

func (b *receiveBuffer) consume(bytesMax int) []byte {
	data := b.unread.Next(bytesMax)
	b.consumed += uint64(len(data))
	return data
}

// rewind drops what is not acknowledged, which the peer resends on a new stream.
func (b *receiveBuffer) rewind() {
	if b.delivered() < b.received {
		b.unread.Truncate(windowBytes)
		b.received, b.ended = b.delivered(), false
	}
}
