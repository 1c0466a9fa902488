package queuesapi

import (
	"bytes"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/kv"
)

// pageBytes limits one page of a list of jobs. The page ends when the data of its jobs has reached
// this number of bytes.
const pageBytes = 1 << 20

// collecting wraps s for a request that lists job queues. Each read through the wrapper reserves
// memory for the data that the request keeps.
func collecting(s httpapi.Store) httpapi.Store {
	var last []byte
	return httpapi.Collecting(s, func(k *kv.KeyValue) int {
		// Count only the bytes that the listing keeps in memory: each queue's name, and the keys
		// that mark jobs as claimed.
		switch parent := k.Key[:bytes.LastIndexByte(k.Key, '/')+1]; {
		case bytes.HasSuffix(parent, []byte(queuekey.Claims)):
			return len(k.Key) + len(k.Value)
		case !bytes.Equal(parent, last) && (bytes.HasSuffix(parent, []byte(queuekey.Jobs)) || bytes.HasSuffix(parent, []byte(queuekey.Dead))):
			last = append(last[:0], parent...)
			return len(k.Key)
		}
		return 0
	})
}

func listQueues(r *httpapi.Request, _ *wire.None) (wire.Queues, error) {
	prefix := r.Params.TextOrEmpty("prefix")
	if err := r.Params.Err(); err != nil {
		return wire.Queues{}, err
	}
	all, err := coord.ListQueues(r.Context(), collecting(r.Store), prefix)
	return wire.Queues{Queues: append([]coord.QueueInfo{}, all...)}, err
}

// page contains the parameters of a list of jobs.
type page struct {
	state            coord.JobState // empty for all states
	limit, dataBytes int64
	afterState       coord.JobState
	afterEntry       string
}

var states = []coord.JobState{coord.JobWaiting, coord.JobRunning, coord.JobDelayed, coord.JobDead}

func parsePage(p *httpapi.Params) (page, error) {
	state, entry, _ := strings.Cut(p.TextOrEmpty("start-after"), ":")
	q := page{
		state: coord.JobState(p.Text("state")), limit: wire.DefaultJobs, dataBytes: math.MaxInt64,
		afterState: coord.JobState(state), afterEntry: entry,
	}
	if p.Has("limit") {
		q.limit = p.Number("limit")
	}
	if p.Has("data-bytes") {
		q.dataBytes = p.Number("data-bytes")
	}
	switch {
	case q.limit < 1 || q.limit > wire.MaxJobs:
		return q, httpapi.Invalid("invalid value of the parameter limit", "write a number from 1 to "+strconv.Itoa(wire.MaxJobs))
	case p.Has("state") && !slices.Contains(states, q.state):
		return q, httpapi.Invalid("invalid value of the parameter state", "use waiting, running, delayed or dead")
	case p.Has("start-after") && (entry == "" || !slices.Contains(states, q.afterState)):
		return q, httpapi.Invalid("invalid value of the parameter start-after", "use the field next of the previous page")
	case q.state == coord.JobDead && q.afterState != coord.JobDead:
		q.afterState, q.afterEntry = coord.JobDead, ""
	}
	return q, p.Err()
}

func listJobs(r *httpapi.Request, _ *wire.None) (wire.Jobs, error) {
	out, size := wire.Jobs{Jobs: []wire.Job{}}, 0
	q, err := parsePage(&r.Params)
	if err != nil {
		return out, err
	}
	for j, err := range coord.NewQueue(collecting(r.Store), r.Name, options()...).JobsAfter(r.Context(), q.afterState, q.afterEntry) {
		switch skipped := q.state != "" && j.State != q.state; {
		case err != nil, skipped && j.State == coord.JobDead:
			return out, err
		case skipped:
			continue
		case int64(len(out.Jobs)) == q.limit || size >= pageBytes:
			last := &out.Jobs[len(out.Jobs)-1]
			out.Next = string(last.State) + ":" + last.Entry
			return out, nil
		}
		data := truncate(j.Data, q.dataBytes)
		size += len(data) + len(j.Reason)
		if err := r.Store.Reserve(jsonCopies * int64(size)); err != nil {
			return out, err
		}
		job := wire.Job{
			ID: j.ID, Entry: j.Entry(), State: j.State, Attempts: j.Attempts,
			DelayMillis: j.Delay.Milliseconds(), Reason: j.Reason, Failed: j.Failed, Since: j.Since, Worker: j.Worker, Size: len(j.Data),
		}
		job.Data, job.DataBase64 = wire.TextOf(data)
		out.Jobs = append(out.Jobs, job)
	}
	return out, nil
}

// jsonCopies is the approximate number of bytes of memory that a JSON response needs for each byte
// of data.
const jsonCopies = 4

// truncate returns the first n bytes of data, or all of data if it is shorter. If data is valid
// UTF-8, truncate returns fewer bytes where necessary to avoid splitting a character.
func truncate(data []byte, n int64) []byte {
	if n >= int64(len(data)) {
		return data
	}
	for text := utf8.Valid(data); text && !utf8.RuneStart(data[n]); {
		n--
	}
	return data[:n]
}
