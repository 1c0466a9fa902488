package wire

import "net/http"

// GetSamples is the endpoint for the recent load of a member.
var GetSamples = Endpoint[None, Samples]{
	Method: http.MethodGet, Path: "/v1/cluster/samples",
	Summary: "Get the load of this member in the last hour.",
	Description: `The member records a sample every 10 seconds, and loses the samples when it stops. The last
sample describes the time since the last record. The request needs no quorum.`,
}

// Samples contains the samples of one member, oldest first.
type Samples struct {
	Samples []Sample `json:"samples"`
}

// Sample describes the load of a member in the time since the previous sample.
type Sample struct {
	AgeMillis     int64   `json:"age_ms" doc:"The time since the sample was taken."`
	Reads         float64 `json:"reads_per_s" doc:"Reads of the clients of this member."`
	Writes        float64 `json:"writes_per_s" doc:"Writes of the clients of this member."`
	FailedReads   float64 `json:"failed_reads_per_s" doc:"The part of reads_per_s that has failed or was rejected."`
	FailedWrites  float64 `json:"failed_writes_per_s" doc:"The part of writes_per_s that has failed or was rejected."`
	ReadMicros    int64   `json:"read_p99_us" doc:"99th percentile of the read latency; 0 without reads."`
	WriteMicros   int64   `json:"write_p99_us" doc:"99th percentile of the write latency; 0 without writes."`
	StateBytes    int64   `json:"state_bytes" doc:"The size of keys, values and history in memory."`
	ResidentBytes int64   `json:"resident_bytes" doc:"The memory of the process; -1 if unknown."`
	LogBytes      int64   `json:"log_bytes" doc:"The size of the Raft log on disk."`
	SnapshotBytes int64   `json:"snapshot_bytes" doc:"The size of the last snapshot that the member has created."`
	FreeBytes     int64   `json:"free_bytes" doc:"The free space of the disk; -1 if unknown."`
}
