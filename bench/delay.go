package main

import (
	"net"
	"slices"
	"time"
)

// delayBehind returns the address at which a server must listen so that connections to address have the given round
// trip. The proxy between the two ends with the process.
func delayBehind(address string, roundTrip time.Duration) (listen string, err error) {
	if roundTrip == 0 {
		return address, nil
	}
	behind, err := freeAddresses(1)
	if err != nil {
		return "", err
	}
	l, err := net.Listen("tcp", address)
	if err != nil {
		return "", err
	}
	go func() {
		for front, err := l.Accept(); err == nil; front, err = l.Accept() {
			back, err := net.Dial("tcp", behind[0])
			if err != nil {
				_ = front.Close()
				continue
			}
			go copyDelayed(back, front, roundTrip/2)
			go copyDelayed(front, back, roundTrip/2)
		}
	}()
	return behind[0], nil
}

// copyDelayed writes to dst what it read from src a delay earlier. It keeps reading meanwhile, so the delay does not
// limit the bandwidth.
func copyDelayed(dst, src net.Conn, delay time.Duration) {
	type segment struct {
		data []byte
		due  time.Time
	}
	inFlight := make(chan segment, 1024)
	go func() {
		defer close(inFlight)
		buf := make([]byte, 64<<10)
		for n, err := src.Read(buf); err == nil; n, err = src.Read(buf) {
			inFlight <- segment{slices.Clone(buf[:n]), time.Now().Add(delay)}
		}
	}()
	defer dst.Close()
	for s := range inFlight {
		sleepUntil(s.due)
		if _, err := dst.Write(s.data); err != nil {
			_ = src.Close() // ends the reader, and so this loop
		}
	}
}
