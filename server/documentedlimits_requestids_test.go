package server_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/virtual"
)

func TestNumbersOfRequestIDs(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := startDefaultMember(t)
		for length, want := range map[int]int{15: 400, 16: 201, 64: 201, 65: 400} {
			m.expect(fmt.Sprint("PUT /v1/keys/length", length), "Concord-Request-ID: "+letters(length)+":1", "", want, "")
		}
		// Status 201 for an existing key is the retained result.
		put := func(number, status int, want string) {
			t.Helper()
			m.expect(fmt.Sprint("PUT /v1/keys/k", number), requestID(number), "", status, want)
		}
		put(0, 400, "")
		for number := 1; number <= 65; number++ {
			put(number, 201, "")
		}
		put(2, 201, "")
		put(1, 409, "REQUEST_TOO_OLD")
		time.Sleep(5*time.Minute - time.Second)
		put(65, 201, "")
		time.Sleep(2 * time.Second)
		put(64, 409, "REQUEST_TOO_OLD")

		const txn, overhead = `{"then":[{"get":"v00001"},{"put":"w","value":""}]}`, 512
		for i, want := range []int{200, 409} {
			m.fill("v", 1, 1, letters(64<<10-overhead+i*overhead))
			m.expect("POST /v1/txn", requestID(100+i), txn, 200, "")
			m.expect("POST /v1/txn", requestID(100+i), txn, want, "")
		}
	})
}

func TestNumbersOfClientsWithRequestIDs(t *testing.T) {
	need.Long(t)
	virtual.Run(t, func(t *testing.T) {
		m := startDefaultMember(t)
		m.web.Transport = virtual.Transport()
		defer m.web.CloseIdleConnections()
		for header, most := range map[string]int{"Concord-Request-ID: %016d:1": 4000, "Idempotency-Key: %016d": 1000} {
			// The member admits a client before it reads the body, so these requests need no write.
			for i := 0; i < most && !t.Failed(); i++ {
				m.expect("POST /v1/txn", fmt.Sprintf(header, i), "?", 400, "invalid_argument")
			}
			time.Sleep(5*time.Minute - time.Second)
			m.expect("POST /v1/txn", fmt.Sprintf(header, most), "?", 429, "TOO_MANY_CLIENTS")
			time.Sleep(time.Second)
			m.expect("POST /v1/txn", fmt.Sprintf(header, most), "?", 400, "invalid_argument")
		}
	})
}
