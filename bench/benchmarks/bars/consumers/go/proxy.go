package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"
)

const (
	host     = "127.0.0.1"
	fetchKey = 1
	// Responses up to this size are searched for the broker's address.
	rewriteBytesMax = 16 << 10
	// A slow link passes on this much at a time.
	pieceBytes = 32 << 10
)

// Relays Kafka's protocol from a port to the broker's port, and counts the connections that fetch.
func proxy(port string, brokerPort int, roundTrip time.Duration, bytesPerSecond int) {
	listener, err := net.Listen("tcp", net.JoinHostPort(host, port))
	check(err)
	count("listening", 1)

	dialer := net.Dialer{}
	if bytesPerSecond > 0 {
		dialer.Control = likeSlowLink
	}
	for {
		client, err := listener.Accept()
		check(err)
		broker, err := dialer.Dial("tcp", fmt.Sprint(host, ":", brokerPort))
		check(err)

		hangUp := func() { client.Close(); broker.Close() }
		go func() { defer hangUp(); relayRequests(client, broker, roundTrip) }()
		go func() {
			defer hangUp()
			relayResponses(broker, client, advertised(brokerPort), advertised(number(port)), pacer{rate: bytesPerSecond})
		}()
	}
}

// Gives a socket a small buffer and Ethernet's segment size. With the defaults of loopback, the kernel would take whole
// responses off the broker's hands, and acknowledge them in rare bursts.
func likeSlowLink(_, _ string, socket syscall.RawConn) error {
	return socket.Control(func(fd uintptr) {
		check(syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 32<<10))
		check(syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, 1460))
	})
}

// Delays each request by the whole round trip, so that responses need no queue and the kernel can splice them.
func relayRequests(client, broker net.Conn, roundTrip time.Duration) {
	type delayed struct {
		frame []byte
		due   time.Time
	}
	queue := make(chan delayed, 1024)
	defer close(queue)
	go func() {
		for request := range queue {
			time.Sleep(time.Until(request.due))
			// After an error, relayResponses hangs up.
			broker.Write(request.frame)
		}
	}()

	hasFetched := false
	for {
		size, err := readSize(client)
		if err != nil {
			break
		}
		frame, err := readFrame(client, size)
		if err != nil {
			break
		}
		if binary.BigEndian.Uint16(frame[4:]) == fetchKey && !hasFetched {
			hasFetched = true
			count("fetching", 1)
		}
		queue <- delayed{frame, time.Now().Add(roundTrip)}
	}
	if hasFetched {
		count("closed", 1)
	}
}

// Replaces the broker's address in small responses, because clients would otherwise bypass the proxy.
func relayResponses(broker, client net.Conn, brokerAddress, proxyAddress []byte, pace pacer) {
	for {
		size, err := readSize(broker)
		if err != nil {
			return
		}
		if size <= rewriteBytesMax {
			frame, err := readFrame(broker, size)
			if err != nil {
				return
			}
			client.Write(bytes.ReplaceAll(frame, brokerAddress, proxyAddress))
			continue
		}

		binary.Write(client, binary.BigEndian, int32(size))
		for size > 0 {
			piece := size
			if pace.rate > 0 {
				piece = min(size, pieceBytes)
			}
			if _, err := io.CopyN(client, broker, int64(piece)); err != nil {
				return
			}
			pace.wait(piece)
			size -= piece
		}
	}
}

// Returns an address as the responses to Metadata and FindCoordinator encode it.
func advertised(port int) []byte {
	return binary.BigEndian.AppendUint32([]byte(host), uint32(port))
}

func readSize(from net.Conn) (int, error) {
	var size int32
	err := binary.Read(from, binary.BigEndian, &size)
	return int(size), err
}

// Reads the rest of a frame, and returns it with its size in front.
func readFrame(from net.Conn, size int) ([]byte, error) {
	frame := make([]byte, 4+size)
	binary.BigEndian.PutUint32(frame, uint32(size))
	_, err := io.ReadFull(from, frame[4:])
	return frame, err
}
