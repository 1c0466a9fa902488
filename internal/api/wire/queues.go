package wire

import (
	"net/http"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
)

// Queues, job claims and failed jobs have separate path prefixes. A suffix after the name of the
// queue would be ambiguous, because this name can contain slashes.
const (
	queuePath  = "/v1/queues/{name...}"
	claimPath  = "/v1/queue-claims/{name...}"
	failedPath = "/v1/failed-jobs/{name...}"
	queueName  = "The name of the queue. It is the rest of the path. The caller needs a permission for the prefix NAME/."
)

// DefaultJobs and MaxJobs are the default and the maximum number of jobs in a list.
const DefaultJobs, MaxJobs = 100, 1000

var (
	workerLease = Param{Name: "lease", Required: true, Description: "A lease from POST /v1/leases that the worker uses for this job only."}
	maxAttempts = Param{
		Name: "max-attempts", Schema: "type: integer, minimum: 1",
		Description: "After this number of failures or crashes, the job becomes a dead letter. By default, there is no limit.",
	}
	jobEntry  = Param{Name: "entry", Required: true, Description: "The field entry in the list of jobs."}
	lostClaim = map[int]string{http.StatusConflict: "LOCK_LOST: the lease or its claim has ended. Another worker can have the job."}
)

// The endpoints for queues.
var (
	ListQueues = Endpoint[None, Queues]{
		Method: http.MethodGet, Path: "/v1/queues",
		Summary: "List the queues that have jobs or dead letters.",
		Params:  []Param{{Name: "prefix", Description: "Only queues whose keys start with this text. The member reads all these keys."}},
	}
	ListJobs = Endpoint[None, Jobs]{
		Method: http.MethodGet, Path: queuePath, Wildcard: queueName,
		Summary: "List the jobs of a queue in the order of their delivery, and then its dead letters.",
		Params: []Param{
			{Name: "state", Schema: "type: string, enum: [waiting, running, delayed, dead]", Description: "Only jobs in this state."},
			{Name: "limit", Schema: "type: integer, minimum: 1, maximum: 1000", Description: "Default 100. A page also ends after 1 MiB of data."},
			{Name: "start-after", Description: "The field next of the previous page."},
			{Name: "data-bytes", Schema: "type: integer, minimum: 0", Description: "Include at most this number of bytes of each job."},
		},
	}
	AddJob = Endpoint[NewJob, AddedJob]{
		Method: http.MethodPost, Path: queuePath, Wildcard: queueName, RequestID: true, Fence: true,
		Summary: "Add a job to a queue.",
		Example: `{"data": "ann@example.com"}`,
		Params: []Param{
			{Name: "id", Description: "The ID of the job: text of at most 200 bytes. While the queue remembers it, no second job is added."},
			{Name: "remember", Example: "1h", Description: "How long the queue remembers the parameter id; default 24h."},
		},
	}
	ClaimJob = Endpoint[None, Claim]{
		Method: http.MethodPost, Path: claimPath, Wildcard: queueName, Failures: lostClaim,
		Summary: "Claim a job, and renew the lease.",
		Description: `A lease receives only one job of a queue, so a repeated request returns the same job on any
member. The worker renews the lease while it waits and works. If the lease ends, the job is delivered again.`,
		Params: []Param{
			workerLease, maxAttempts,
			{Name: "wait", Example: "5s", Description: "Time to wait for a job, at most 1h. Without it, the request does not wait."},
		},
	}
	RenewClaim = Endpoint[None, GrantedLease]{
		Method: http.MethodPut, Path: claimPath, Wildcard: queueName, Failures: lostClaim,
		Summary: "Renew the lease of a claimed job.",
		Params:  []Param{workerLease},
	}
	FinishJob = Endpoint[None, ChangedQueue]{
		Method: http.MethodDelete, Path: claimPath, Wildcard: queueName, RequestID: true, Failures: lostClaim,
		Summary: "Delete a claimed job that is done, and revoke the lease.",
		Params:  []Param{workerLease},
	}
	FailJob = Endpoint[JobFailure, ChangedQueue]{
		Method: http.MethodPatch, Path: claimPath, Wildcard: queueName, RequestID: true, Failures: lostClaim,
		Summary: "Return a claimed job that has failed, and revoke the lease.",
		Params: []Param{
			workerLease, maxAttempts,
			{Name: "retry-delay", Description: "The delay after the first attempt; default 1s. It doubles with each attempt. 0 means none."},
			{Name: "max-retry-delay", Description: "The longest delay; default 5m."},
			{Name: "interrupted", Schema: Flag, Description: "The worker stops: the job has no delay, and the attempt does not count."},
		},
	}
	RetryJob = Endpoint[None, ChangedQueue]{
		Method: http.MethodPost, Path: failedPath, Wildcard: queueName, RequestID: true,
		Summary: "Put a dead letter back into its queue, or end the delay of a job.",
		Params:  []Param{jobEntry},
	}
	DiscardJob = Endpoint[None, ChangedQueue]{
		Method: http.MethodDelete, Path: failedPath, Wildcard: queueName, RequestID: true,
		Summary: "Delete a dead letter.",
		Params:  []Param{jobEntry},
	}
)

// Queues is a list of queues.
type Queues struct {
	Queues []coord.QueueInfo `json:"queues"`
}

// Jobs is a page of the list of jobs.
type Jobs struct {
	Jobs []Job  `json:"jobs"`
	Next string `json:"next,omitempty" doc:"The parameter start-after for the next page; missing on the last page."`
}

// Job is a job or a dead letter in a list.
type Job struct {
	ID          string         `json:"id"`
	Entry       string         `json:"entry" doc:"Identifies the job until it fails or is retried."`
	State       coord.JobState `json:"state" schema:"enum: [waiting, running, delayed, dead]"`
	Attempts    int64          `json:"attempts" doc:"The number of deliveries so far."`
	DelayMillis int64          `json:"delay_ms,omitempty" doc:"The remaining delay."`
	Reason      string         `json:"reason,omitempty" doc:"The last failure. It remains until the job is done."`
	Failed      time.Time      `json:"failed_at,omitzero" doc:"The time of that failure; missing after the crash of a worker."`
	Since       time.Time      `json:"since,omitzero" doc:"When a waiting job became available, or a running job was delivered."`
	Worker      string         `json:"worker,omitempty" doc:"The host and the process ID of a running job; missing for workers that use HTTP."`
	Data        *string        `json:"data,omitempty"`
	DataBase64  string         `json:"data_base64,omitempty"`
	Size        int            `json:"size" doc:"The size of the complete data in bytes."`
}

// NewJob is the data of a job that a client adds.
type NewJob struct {
	_          struct{} `doc:"Either data or data_base64." schema:"additionalProperties: false"`
	Data       *string  `json:"data,omitempty"`
	DataBase64 *string  `json:"data_base64,omitempty"`
}

// AddedJob identifies a new job.
type AddedJob struct {
	Queue string `json:"queue"`
	ID    string `json:"id"`
	Added bool   `json:"added" doc:"False if an earlier request has added a job with this ID."`
}

// Claim is the result of a request for a job.
type Claim struct {
	Job *ClaimedJob `json:"job,omitempty" doc:"Missing if no job is available."`
}

// ClaimedJob is a job that the client must execute.
type ClaimedJob struct {
	ID         string      `json:"id"`
	Data       *string     `json:"data,omitempty"`
	DataBase64 string      `json:"data_base64,omitempty"`
	Attempt    int64       `json:"attempt" doc:"The number of deliveries, including this one."`
	Key        string      `json:"key" doc:"A key that exists as long as the worker has the job."`
	Token      kv.Revision `json:"token" doc:"The fencing token. Each later delivery has a higher token."`
	Fence      string      `json:"fence" doc:"The value of the header Concord-Fence for writes that need the claim."`
	Lease      string      `json:"lease"`
	TTLMillis  int64       `json:"ttl_ms"`
}

// JobFailure describes a failed attempt.
type JobFailure struct {
	_      struct{} `schema:"additionalProperties: false"`
	Reason string   `json:"reason,omitempty" input:"zero" doc:"The error. The queue stores its first 500 bytes."`
}

// ChangedQueue names the queue that a request has changed.
type ChangedQueue struct {
	Queue string `json:"queue"`
}
