package doctor

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/diagnosis/ranking"
	"github.com/concord-kv/concord/internal/diagnosis/released"
	"github.com/concord-kv/concord/internal/diagnosis/sentence"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// Request asks another member for its record.
type Request struct {
	Diagnosis kv.DiagnosisRequest `json:"diagnosis"`
}

// Response is the response to a [Request].
type Response struct {
	Member     kv.MemberID            `json:"member,string"`
	History    history                `json:"history"`
	Keys       []kv.KeyUse            `json:"keys"`
	Files      []kv.MemberFile        `json:"files"`
	DialErrors map[kv.MemberID]string `json:"dial_errors,omitempty"`
	Rejections []rejection            `json:"rejections,omitempty"`
	LastError  string                 `json:"last_error,omitempty"`
	ListensAt  []string               `json:"listens_at,omitempty"` // for clients
	Directory  *directory             `json:"directory,omitempty"`
}

// Serve responds to a member.
func (d *Doctor) Serve(ctx context.Context, r Request) (*Response, error) {
	response := &Response{Member: d.host.ID, DialErrors: d.dialErrors(), Rejections: d.rejections(d.host.Machine.Members())}
	var group sync.WaitGroup
	if r.Diagnosis.Keys {
		group.Go(func() { response.Keys = d.sample() })
	}
	if r.Diagnosis.Files {
		response.Files = d.files(ctx)
	}
	group.Wait()
	response.History = d.since(r.Diagnosis.Since)
	response.LastError = d.lastError()
	response.Directory = d.directory.Load()
	if s := d.server.Load(); s != nil {
		response.ListensAt = s.ListenAddrs()
	}
	return response, nil
}

// files returns the status, the metrics and the runtime profiles of this member. The profiles
// contain only the names of functions, and not the values of their arguments.
func (d *Doctor) files(ctx context.Context) (files []kv.MemberFile) {
	add := func(name string, write func(io.Writer) error) {
		var b bytes.Buffer
		if err := write(&b); err != nil {
			name += ".error"
			b = *bytes.NewBufferString(err.Error())
		}
		files = append(files, kv.MemberFile{Member: d.host.Name, Name: name, Base64: base64.StdEncoding.EncodeToString(b.Bytes())})
	}
	add("status-and-settings.json", func(w io.Writer) error {
		return json.NewEncoder(w).Encode(d.host.Reports.ReportOf(ctx, kv.Member{ID: d.host.ID}))
	})
	if s := d.server.Load(); s != nil {
		add("metrics.txt.gz", func(w io.Writer) error {
			packed := gzip.NewWriter(w)
			return errors.Join(s.Metrics(packed), packed.Close())
		})
	}
	for _, name := range []string{"heap", "goroutine"} {
		add(name+".pprof", func(w io.Writer) error { return pprof.Lookup(name).WriteTo(w, 0) })
	}
	add("cpu.pprof", func(w io.Writer) error {
		if err := pprof.StartCPUProfile(w); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
		<-time.After(interval)
		return nil
	})
	return files
}

func (d *Doctor) ask(ctx context.Context, m *kv.MemberOverview, r kv.DiagnosisRequest) (*Response, error) {
	if m.ID == d.host.ID {
		return d.Serve(ctx, Request{Diagnosis: r})
	}
	if m.Report == nil {
		return nil, errors.New(m.Err)
	}
	peers := d.host.Peers
	peers.Limit = func(kv.MemberID) time.Duration { return peercall.Timeout(d.host.ElectionTimeout) }
	return peercall.Member(ctx, peers, m.Member, Request{Diagnosis: r}, func(r *Response) kv.MemberID { return r.Member })
}

func (d *Doctor) Diagnose(ctx context.Context, r kv.DiagnosisRequest) (all kv.Diagnosis, _ error) {
	if err := d.host.Access.Authorize(ctx, kv.ReadTelemetry); err != nil {
		return all, err
	}
	o, err := d.host.Reports.Overview(ctx)
	if err != nil {
		return all, err
	}
	health := o.Health()
	all = kv.Diagnosis{Summary: health.Summary, Serving: health.Serving(), Findings: d.findingsOf(&o), Missing: []string{}}
	all.Findings = slices.Concat(all.Findings, leaderZoneFindings(&o, d.host.Machine.Settings().LeaderZone), zoneFindings(&o))
	responses := make([]*Response, len(o.Members))
	errs := make([]error, len(o.Members))
	var group sync.WaitGroup
	for i := range o.Members {
		group.Go(func() { responses[i], errs[i] = d.ask(ctx, &o.Members[i], r) })
	}
	group.Wait()
	measured := map[kinds.ID]bool{}
	seenAt := witnesses{}
	var rejections []rejection
	for i, response := range responses {
		m := &o.Members[i]
		if m.ID == o.Leader && m.Report != nil {
			all.Findings = append(all.Findings, d.missingVoters(m.Report)...)
		}
		if errs[i] == nil {
			response.History.upgrade()
			d.hideKeys(ctx, response)
			if !d.showsDetails(ctx, r) {
				response.History = response.History.withoutDetails()
			}
			response.History.markMeasured(measured)
			rejections = append(rejections, response.Rejections...)
			known := len(all.Findings)
			merge(&all, m, response, r.Since)
			seenAt.add(m.Label(), all.Findings[known:])
			continue
		}
		all.Missing = append(all.Missing, describeMissing(m.Label(), errs[i]))
		if m.Report != nil {
			silent := kv.MemberOverview{Member: m.Member, Connected: true, Err: errs[i].Error()}
			all.Findings = append(all.Findings, released.Read(silent.Findings())...)
		}
	}
	for i := range all.Findings {
		f := &all.Findings[i]
		explainRejection(f, rejections)
		explainBrokenLinks(f, o.Members, responses)
		addOwnEvidence(f, o.Members, responses)
		d.explainMissingSpare(f)
	}
	all.Findings = ranking.Rank(withoutRemoved(all.Findings, &o, r.Since), measured, now())
	if d.showsDetails(ctx, r) {
		addLastErrors(all.Findings, o.Members, responses)
	}
	for i := range all.Findings {
		f := &all.Findings[i]
		seenAt.explain(f)
		f.Next = cmp.Or(f.Next, kinds.Of(f.Kind).Action)
	}
	if len(all.Findings) > 0 && len(all.Missing) == 0 && mayComeFromLoad(all.Findings[0]) {
		load, _ := d.host.Reports.Callers(ctx) // after an error, the finding names no caller
		explainLoad(&all.Findings[0], load.Callers)
	}
	all.Findings = released.Write(all.Findings)
	all.Keys = mostUsed(all.Keys)
	slices.SortStableFunc(all.Events, func(a, b kv.ClusterEvent) int { return cmp.Compare(a.Time, b.Time) })
	slices.SortStableFunc(all.Slow, func(a, b kv.SlowRequest) int { return cmp.Compare(a.Time, b.Time) })
	return all, ctx.Err()
}

// describeMissing returns one line, although err has a line for each address of the member.
func describeMissing(member string, err error) string {
	return member + ": " + strings.ReplaceAll(err.Error(), "\n", "; ")
}

func mayComeFromLoad(f kv.Finding) bool { return f.Ended == 0 && kinds.Has(f.Kind, kinds.FromLoad) }

// explainLoad adds the first caller to f, unless its load is small.
func explainLoad(f *kv.Finding, callers []kv.CallerUsage) {
	const manyRequests, manyBytes, manyHeld = 200, 1 << 20, 1000
	if len(callers) == 0 {
		return
	}
	c := callers[0]
	byteRate := cmp.Or(c.Cost, new(kv.CallerCost)).BytesRate
	if c.RequestRate >= manyRequests || byteRate >= manyBytes || c.Watches+c.Leases >= manyHeld {
		diagnosis.AddEvidence(f, "the busiest caller is %s, with %.0f requests and %.0f KiB per second, %d watches and %d leases",
			c.Name, c.RequestRate, byteRate/1024, c.Watches, c.Leases)
	}
}

// upgrade converts stored findings of earlier releases, and the complete sentences that members of
// 0.8.0 send.
func (h *history) upgrade() {
	kept := h.Findings[:0]
	for _, e := range h.Findings {
		next := cmp.Or(e.Step, e.Next)
		if !released.Upgrade(&e.Finding) {
			continue
		}
		if e.Next != next { // the first advice has the same fault
			e.FirstNext = ""
		}
		kept = append(kept, e)
	}
	h.Findings = kept
}

// markMeasured adds the problems that the latest measurement of the member has found.
func (h *history) markMeasured(measured map[kinds.ID]bool) {
	for _, e := range h.Findings {
		if e.Ended == 0 && e.Quiet == 0 {
			measured[diagnosis.IDOf(e.Finding)] = true
		}
	}
}

// withoutRemoved drops what the members have found out about a removed member. An ended problem
// remains if the caller has asked for the past, because it explains the removal.
func withoutRemoved(all []kv.Finding, o *kv.Overview, since time.Duration) []kv.Finding {
	return slices.DeleteFunc(all, func(f kv.Finding) bool {
		namesMember := f.Subject != "" && kinds.Has(f.Kind, kinds.EndsWithRemoval)
		isListed := slices.ContainsFunc(o.Members, func(m kv.MemberOverview) bool { return m.Label() == f.Subject })
		isRequestedPast := f.Ended != 0 && since > 0
		return namesMember && !isListed && !isRequestedPast
	})
}

// merge adds the events and problems that the member m has reported to the diagnosis of the whole
// cluster. It converts their timestamps from m's clock to the local clock.
func merge(all *kv.Diagnosis, m *kv.MemberOverview, r *Response, since time.Duration) {
	offset := cmp.Or(m.Clock, new(time.Duration)).Milliseconds()
	event := func(at int64, text string) {
		if since > 0 && at >= r.History.Saved-since.Milliseconds() {
			all.Events = append(all.Events, kv.ClusterEvent{Time: at - offset, Member: m.Label(), Text: quote.Text(text)})
		}
	}
	for _, e := range r.History.Events {
		event(e.Time, e.Text)
	}
	for _, f := range r.History.Findings {
		event(f.Began, "begins: "+sentence.Problem(cmp.Or(f.FirstProblem, f.Problem), f.FirstEvidence))
		f.Millis = max(0, cmp.Or(f.Quiet, f.Ended, r.History.Saved)-f.Began)
		f.Began -= offset
		if f.Ended != 0 {
			event(f.Ended, "ends: "+f.Problem)
			f.Ended -= offset
			f.inRetrospect()
		}
		all.Findings = append(all.Findings, f.Finding)
	}
	for _, s := range r.History.Slow {
		s.Time = s.Time - offset
		s.Member = m.Label()
		all.Slow = append(all.Slow, s)
	}
	all.Keys = append(all.Keys, r.Keys...)
	all.Files = append(all.Files, r.Files...)
}

// inRetrospect describes a problem that has ended as it began. The latest measurement may say only
// how it ended.
func (e *episode) inRetrospect() {
	if e.Kind == kinds.MemberDown {
		e.Problem = e.Subject + " has not responded"
		e.Evidence = cmp.Or(e.FirstEvidence, e.FirstProblem)
		diagnosis.Advise(&e.Finding, "the events show whether it was stopped, or has lost its link", "concord doctor --events")
	} else if e.FirstNext != "" && e.FirstNext != e.Next {
		diagnosis.Advise(&e.Finding, e.FirstNext)
	}
}
