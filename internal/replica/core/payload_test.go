package core

import (
	"errors"
	"reflect"
	"testing"
)

func TestEntryKeepsBothTimes(t *testing.T) {
	t.Parallel()
	for wall, size := range map[int64]int{0: payloadHeader, 1_700_000_000_000: wallHeader} {
		data := appendPayloadHeader(nil, 5, wall)
		time, got, rest, err := payloadTime(data)
		if read := len(data) - len(rest); time != 5 || got != wall || read != size || err != nil {
			t.Errorf("got the times %d and %d in %d bytes (%v), want 5 and %d in %d", time, got, read, err, wall, size)
		}
	}
}

func TestCommandsOf(t *testing.T) {
	t.Parallel()
	entry := func(count int, data ...byte) []byte {
		return appendGroup(appendPayloadHeader(nil, 5, 0), encodedGroup{count: count, data: data})
	}
	for name, test := range map[string]struct {
		data []byte
		want [][]byte
		err  error
	}{
		"entry of raft":      {},
		"two commands":       {data: entry(2, 1, 'a', 1, 'b'), want: [][]byte{{'a'}, {'b'}}},
		"no wall-clock time": {data: append([]byte{wallVersion}, make([]byte, 16)...), err: errInvalidEntry},
		"no commands":        {data: entry(0), err: errInvalidEntry},
		"overflowing count":  {data: entry(-1), err: errInvalidEntry},
		"truncated command":  {data: entry(1, 2, 'a'), err: errInvalidEntry},
		"trailing byte":      {data: entry(1, 1, 'a', 0), err: errInvalidEntry},
	} {
		if got, err := CommandsOf(test.data); !reflect.DeepEqual(got, test.want) || !errors.Is(err, test.err) {
			t.Errorf("%s: got %q (%v), want %q (%v)", name, got, err, test.want, test.err)
		}
	}
}
