package loopback

import (
	"net"
	"testing"
)

// TestReserve checks that reserved addresses differ, that a process can listen on them
// repeatedly, and that the kernel does not assign them to other sockets.
func TestReserve(t *testing.T) {
	const many = 200
	reserved := map[string]bool{}
	for range many {
		addr, release, err := Reserve()
		if err != nil {
			t.Fatal(err)
		}
		defer release()
		if reserved[addr] {
			t.Fatalf("%s was reserved twice", addr)
		}
		reserved[addr] = true
	}
	for range many {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		if reserved[l.Addr().String()] {
			t.Errorf("the kernel assigned the reserved address %s to a listener", l.Addr())
		}
		c, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if reserved[c.LocalAddr().String()] {
			t.Errorf("the kernel assigned the reserved address %s to a connection", c.LocalAddr())
		}
	}
	for addr := range reserved {
		for range 2 {
			l, err := net.Listen("tcp", addr)
			if err != nil {
				t.Fatalf("listen on the reserved address %s: %v", addr, err)
			}
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
}
