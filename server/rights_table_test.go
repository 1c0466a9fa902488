package server

import (
	"encoding/base64"
	"fmt"
	"strings"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
)

// requirement is the right that a call needs.
type requirement string

// The needs without a right of the same name.
const (
	nothing   requirement = "nothing"
	goodToken requirement = "no bad token" // no login is needed, but an invalid token is rejected
	ownToken  requirement = "an access token, or auth"
	anyUser   requirement = "any user"
	reads     requirement = "read inside"
	writes    requirement = "write inside"
	both      requirement = "read and write inside"
	outside   requirement = "outside"
	cluster   requirement = "cluster"
	auth      requirement = "auth"
	backup    requirement = "backup"
	profiles  requirement = "telemetry"
	root      requirement = "root"
)

// row is a test request of a method, and its need. The request must not change
// the result of later requests.
type row struct {
	method      string
	requirement requirement
	// body is the request in JSON. 'k' stands for the base64 of k.
	body string
	// changesState marks a request that changes the result of later requests.
	// It is only sent by callers that must be rejected.
	changesState bool
	// inner is the method of the call in a combined message.
	inner string
}

// IDs used by the requests: leases of keys and locks, and an ID that does not exist.
const (
	keyLease     = 7001
	sessionLease = 7002
	unknownID    = 77
)

// rows returns requests for every method of every service.
func rows() (all []row) {
	for _, of := range [][]row{keyRows, leaseRows, clusterRows, authRows, lockRows, publicRows} {
		for _, r := range of {
			for strings.Contains(r.body, "'") {
				before, rest, _ := strings.Cut(r.body, "'")
				key, after, _ := strings.Cut(rest, "'")
				r.body = before + `"` + base64.StdEncoding.EncodeToString([]byte(key)) + `"` + after
			}
			all = append(all, r)
			if stream, ok := extension.KVStreamMethods[r.method]; ok {
				combined := r
				r.method, combined.method, combined.inner = stream, extension.CombinedMethod, r.method
				all = append(all, r, combined)
			}
		}
	}
	return all
}

const (
	putIn       = `{"request_put":{"key":'in/new',"value":'x'}}`
	putLeased   = `{"key":'in/new',"value":'x',"lease":7001}`
	compareIn   = `"compare":[{"key":'in/key',"target":"VERSION","result":"GREATER","version":0}]`
	everything  = `{"key":'` + "\x00" + `',"range_end":'` + "\x00" + `'}`
	nestedWrite = `{"success":[{"request_txn":{"failure":[` + putIn + `]}}]}`
)

var keyRows = []row{
	{method: "/etcdserverpb.KV/Range", requirement: reads, body: `{"key":'in/key'}`},
	{method: "/etcdserverpb.KV/Range", requirement: reads, body: `{"key":'in/',"range_end":'in0',"serializable":true}`},
	{method: "/etcdserverpb.KV/Range", requirement: outside, body: `{"key":'out/key'}`},
	{method: "/etcdserverpb.KV/Range", requirement: root, body: everything},
	{method: "/etcdserverpb.KV/RangeStream", requirement: reads, body: `{"key":'in/',"range_end":'in0'}`},
	{method: "/etcdserverpb.KV/RangeStream", requirement: root, body: everything},
	{method: "/etcdserverpb.KV/Put", requirement: writes, body: `{"key":'in/new',"value":'x'}`},
	{method: "/etcdserverpb.KV/Put", requirement: both, body: `{"key":'in/new',"value":'x',"prev_kv":true}`},
	{method: "/etcdserverpb.KV/Put", requirement: writes, body: putLeased},
	{method: "/etcdserverpb.KV/Put", requirement: outside, body: `{"key":'out/new',"value":'x'}`},
	{method: "/etcdserverpb.KV/DeleteRange", requirement: writes, body: `{"key":'in/gone'}`},
	{method: "/etcdserverpb.KV/DeleteRange", requirement: both, body: `{"key":'in/gone',"prev_kv":true}`},
	{method: "/etcdserverpb.KV/DeleteRange", requirement: root, body: everything, changesState: true},
	{method: "/etcdserverpb.KV/Txn", requirement: reads, body: `{` + compareIn + `,"success":[{"request_range":{"key":'in/key'}}]}`},
	{method: "/etcdserverpb.KV/Txn", requirement: writes, body: `{"failure":[` + putIn + `]}`},
	{method: "/etcdserverpb.KV/Txn", requirement: writes, body: nestedWrite},
	{method: "/etcdserverpb.KV/Txn", requirement: both, body: `{` + compareIn + `,"success":[` + putIn + `]}`},
	{method: "/etcdserverpb.KV/Compact", requirement: cluster, body: `{"revision":1099511627776}`},
	{method: "/etcdserverpb.Watch/Watch", requirement: reads, body: `{"create_request":{"key":'in/',"range_end":'in0'}}`},
	{method: "/etcdserverpb.Watch/Watch", requirement: outside, body: `{"create_request":{"key":'out/key'}}`},
	{method: "/etcdserverpb.Watch/Watch", requirement: root, body: `{"create_request":` + everything + `}`},
}

var leaseRows = []row{
	{method: "/etcdserverpb.Lease/LeaseGrant", requirement: anyUser, body: fmt.Sprintf(`{"TTL":600,"ID":%d}`, sessionLease)},
	{method: "/etcdserverpb.Lease/LeaseRevoke", requirement: anyUser, body: fmt.Sprintf(`{"ID":%d}`, unknownID)},
	{method: "/etcdserverpb.Lease/LeaseRevoke", requirement: writes, body: fmt.Sprintf(`{"ID":%d}`, keyLease), changesState: true},
	{method: "/etcdserverpb.Lease/LeaseKeepAlive", requirement: writes, body: fmt.Sprintf(`{"ID":%d}`, keyLease)},
	{method: "/etcdserverpb.Lease/LeaseTimeToLive", requirement: anyUser, body: fmt.Sprintf(`{"ID":%d}`, keyLease)},
	{method: "/etcdserverpb.Lease/LeaseTimeToLive", requirement: reads, body: fmt.Sprintf(`{"ID":%d,"keys":true}`, keyLease)},
	{method: "/etcdserverpb.Lease/LeaseLeases", requirement: reads, body: `{}`},
}

var clusterRows = []row{
	{method: "/etcdserverpb.Cluster/MemberAdd", requirement: cluster, body: `{"peerURLs":["http://127.0.0.1:1"],"isLearner":true}`, changesState: true},
	{method: "/etcdserverpb.Cluster/MemberRemove", requirement: cluster, body: `{"ID":77}`},
	{method: "/etcdserverpb.Cluster/MemberUpdate", requirement: cluster, body: `{"ID":77,"peerURLs":["http://127.0.0.1:1"]}`},
	{method: "/etcdserverpb.Cluster/MemberPromote", requirement: cluster, body: `{"ID":77}`},
	{method: "/etcdserverpb.Cluster/MemberList", requirement: anyUser, body: `{}`},
	{method: "/etcdserverpb.Cluster/MemberList", requirement: anyUser, body: `{"linearizable":true}`},
	{method: "/etcdserverpb.Maintenance/Alarm", requirement: anyUser, body: `{}`},
	{method: "/etcdserverpb.Maintenance/Alarm", requirement: cluster, body: `{"action":"DEACTIVATE","alarm":"NOSPACE"}`},
	{method: "/etcdserverpb.Maintenance/Status", requirement: anyUser, body: `{}`},
	{method: "/etcdserverpb.Maintenance/Defragment", requirement: cluster, body: `{}`},
	{method: "/etcdserverpb.Maintenance/Hash", requirement: backup, body: `{}`},
	{method: "/etcdserverpb.Maintenance/HashKV", requirement: backup, body: `{}`},
	{method: "/etcdserverpb.Maintenance/Snapshot", requirement: backup, body: `{}`},
	{method: "/etcdserverpb.Maintenance/MoveLeader", requirement: cluster, body: `{"targetID":77}`},
	{method: "/etcdserverpb.Maintenance/Downgrade", requirement: cluster, body: `{"action":"VALIDATE","version":"3.6.0"}`},
}

// authRows do not change users or roles, so that login tokens stay valid.
var authRows = []row{
	{method: "/etcdserverpb.Auth/AuthStatus", requirement: goodToken, body: `{}`},
	{method: "/etcdserverpb.Auth/Authenticate", requirement: nothing, body: `{"name":"insider","password":"` + kv.NewSecretToken() + `"}`},
	{method: "/etcdserverpb.Auth/AuthEnable", requirement: auth, body: `{}`},
	{method: "/etcdserverpb.Auth/AuthDisable", requirement: root, body: `{}`, changesState: true},
	{method: "/etcdserverpb.Auth/UserAdd", requirement: auth, body: `{"name":"insider","options":{"no_password":true}}`},
	{method: "/etcdserverpb.Auth/UserGet", requirement: auth, body: `{"name":"root"}`},
	{method: "/etcdserverpb.Auth/UserList", requirement: auth, body: `{}`},
	{method: "/etcdserverpb.Auth/UserDelete", requirement: auth, body: `{"name":"nobody"}`},
	{method: "/etcdserverpb.Auth/UserChangePassword", requirement: auth, body: `{"name":"nobody","password":"x"}`},
	{method: "/etcdserverpb.Auth/UserGrantRole", requirement: auth, body: `{"user":"nobody","role":"none"}`},
	{method: "/etcdserverpb.Auth/UserGrantRole", requirement: root, body: `{"user":"insider","role":"root"}`, changesState: true},
	{method: "/etcdserverpb.Auth/UserRevokeRole", requirement: auth, body: `{"name":"nobody","role":"none"}`},
	{method: "/etcdserverpb.Auth/RoleAdd", requirement: auth, body: `{"name":"inside"}`},
	{method: "/etcdserverpb.Auth/RoleGet", requirement: auth, body: `{"role":"root"}`},
	{method: "/etcdserverpb.Auth/RoleList", requirement: auth, body: `{}`},
	{method: "/etcdserverpb.Auth/RoleDelete", requirement: auth, body: `{"role":"none"}`},
	{method: "/etcdserverpb.Auth/RoleGrantPermission", requirement: auth, body: `{"name":"none","perm":{"key":'k'}}`},
	{method: "/etcdserverpb.Auth/RoleRevokePermission", requirement: auth, body: `{"role":"none","key":'k'}`},
}

// heldElection is the key of the election's leader, with a wrong revision.
const heldElection = `{"name":'in/election',"key":'in/election/1b5a',"lease":7002,"rev":77}`

// lockRows use locks and elections that the caller already holds.
var lockRows = []row{
	{method: "/v3lockpb.Lock/Lock", requirement: both, body: `{"name":'in/lock',"lease":7002}`},
	{method: "/v3lockpb.Lock/Unlock", requirement: writes, body: `{"key":'in/nothing'}`},
	{method: "/v3electionpb.Election/Campaign", requirement: both, body: `{"name":'in/election',"lease":7002,"value":'x'}`},
	{method: "/v3electionpb.Election/Proclaim", requirement: both, body: `{"leader":` + heldElection + `,"value":'x'}`},
	{method: "/v3electionpb.Election/Leader", requirement: reads, body: `{"name":'in/election'}`},
	{method: "/v3electionpb.Election/Observe", requirement: reads, body: `{"name":'in/election'}`},
	{method: "/v3electionpb.Election/Resign", requirement: both, body: `{"leader":` + heldElection + `}`},
}

var publicRows = []row{
	{method: "/grpc.health.v1.Health/Check", requirement: nothing, body: `{}`},
	{method: "/grpc.health.v1.Health/List", requirement: nothing, body: `{}`},
	{method: "/grpc.health.v1.Health/Watch", requirement: nothing, body: `{}`},
	{method: "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", requirement: nothing, body: `{"list_services":"x"}`},
	{method: "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", requirement: nothing, body: `{"list_services":"x"}`},
}

// page is the need of an HTTP page or route.
type page struct {
	requirement requirement
	// target is the path and query of the request; default: the path of the route.
	target, body string
	// once is changesState of a row. An open page returns status 200 to all clients.
	once, open bool
}

// invalidBody is rejected only after the rights have been checked.
const invalidBody = `{"no such field":1}`

// pageRows contains every HTTP route except those of the gateway.
var pageRows = map[string]page{
	"/":             {requirement: nothing, open: true},
	"/version":      {requirement: nothing, open: true},
	"/health":       {requirement: nothing, open: true},
	"/livez":        {requirement: nothing, open: true},
	"/readyz":       {requirement: nothing, open: true},
	"/metrics":      {requirement: nothing, open: true},
	"/debug/vars":   {requirement: profiles},
	"/debug/pprof/": {requirement: profiles},
	"/v1/":          {requirement: nothing},
	"/v3/":          {requirement: nothing}, // the path itself is not a method

	// These take as long as the request says.
	"/debug/pprof/profile": {requirement: profiles, once: true},
	"/debug/pprof/trace":   {requirement: profiles, once: true},

	"GET /v1/openapi.yaml": {requirement: nothing, open: true},

	"POST /v1/cluster/rotate-keys": {requirement: root, body: `{}`},

	"GET /v1/cluster/status":       {requirement: anyUser},
	"GET /v1/cluster/identity":     {requirement: anyUser},
	"POST /v1/cluster/join":        {requirement: nothing, body: invalidBody},
	"GET /v1/cluster/members":      {requirement: anyUser},
	"GET /v1/cluster/autopilot":    {requirement: anyUser},
	"PUT /v1/cluster/autopilot":    {requirement: cluster, body: invalidBody},
	"GET /v1/cluster/reads":        {requirement: anyUser},
	"PUT /v1/cluster/reads":        {requirement: cluster, body: invalidBody},
	"GET /v1/cluster/level":        {requirement: anyUser},
	"PUT /v1/cluster/level":        {requirement: cluster, body: invalidBody},
	"POST /v1/cluster/add":         {requirement: cluster, body: invalidBody},
	"POST /v1/cluster/demote":      {requirement: cluster, body: invalidBody},
	"POST /v1/cluster/promote":     {requirement: cluster, body: invalidBody},
	"POST /v1/cluster/remove":      {requirement: cluster, body: invalidBody},
	"POST /v1/cluster/move-leader": {requirement: cluster, body: invalidBody},
	"POST /v1/cluster/leave":       {requirement: cluster, body: invalidBody},

	"POST /v1/cluster/clear-alarm":   {requirement: cluster, body: invalidBody},
	"GET /v1/cluster/quotas":         {requirement: anyUser},
	"PUT /v1/cluster/quotas":         {requirement: cluster, body: invalidBody},
	"DELETE /v1/cluster/quotas":      {requirement: cluster},
	"GET /v1/cluster/schemas":        {requirement: anyUser},
	"PUT /v1/cluster/schemas":        {requirement: cluster, body: invalidBody},
	"DELETE /v1/cluster/schemas":     {requirement: cluster},
	"POST /v1/cluster/schemas/check": {requirement: anyUser, body: invalidBody},
	"GET /v1/cluster/backups":        {requirement: anyUser},
	"PUT /v1/cluster/backups":        {requirement: root, body: invalidBody},
	"DELETE /v1/cluster/backups":     {requirement: root},
	"GET /v1/cluster/samples":        {requirement: anyUser},
	"GET /v1/cluster/callers":        {requirement: profiles},
	"GET /v1/cluster/leases":         {requirement: anyUser},
	"PUT /v1/cluster/leases":         {requirement: cluster, body: invalidBody},

	"POST /v1/login":           {requirement: nothing, body: invalidBody},
	"GET /v1/login":            {requirement: nothing},
	"DELETE /v1/login":         {requirement: nothing},
	"GET /v1/auth/self":        {requirement: anyUser},
	"GET /v1/auth/users":       {requirement: auth},
	"GET /v1/auth/roles":       {requirement: auth},
	"GET /v1/auth/readers":     {requirement: auth, target: "/v1/auth/readers?key=k"},
	"GET /v1/leases":           {requirement: reads},
	"DELETE /v1/leases/{name}": {requirement: writes, target: "/v1/leases/1b59", once: true}, // keyLease

	"GET /v1/log-level": {requirement: profiles},
	"PUT /v1/log-level": {requirement: cluster, body: invalidBody},

	// A token may list itself and check its own access.
	"GET /v1/auth/tokens":           {requirement: ownToken},
	"POST /v1/auth/tokens":          {requirement: auth, body: invalidBody},
	"PATCH /v1/auth/tokens/{name}":  {requirement: auth, body: invalidBody},
	"DELETE /v1/auth/tokens/{name}": {requirement: auth},
	"POST /v1/auth/can":             {requirement: auth, body: `{"who":"user:nobody","access":"read","key":"k"}`},

	"GET /v1/keys/{key...}":    {requirement: reads, target: "/v1/keys/in/key"},
	"PUT /v1/keys/{key...}":    {requirement: writes, target: "/v1/keys/in/new", body: "x"},
	"PATCH /v1/keys/{key...}":  {requirement: both, target: "/v1/keys/in/json", body: "{}"},
	"DELETE /v1/keys/{key...}": {requirement: writes, target: "/v1/keys/in/gone"},
	"GET /v1/keys":             {requirement: root},
	"PUT /v1/keys":             {requirement: outside, target: "/v1/keys?key=out/new", body: "x"},
	"PATCH /v1/keys":           {requirement: outside, target: "/v1/keys?key=out/json", body: "{}"},
	"DELETE /v1/keys":          {requirement: outside, target: "/v1/keys?prefix=out/gone/"},
	"POST /v1/txn":             {requirement: both, body: `{"if":[{"key":"in/key","exists":true}],"then":[{"put":"in/new","value":"x"}]}`},
	"GET /v1/revision":         {requirement: anyUser, target: "/v1/revision?at=1ms"},
	"GET /v1/watch":            {requirement: reads, target: "/v1/watch?prefix=in/"},

	// TestPermissions in package history tests the permissions for keys.
	"GET /v1/history":          {requirement: anyUser},
	"GET /v1/history/revision": {requirement: anyUser},
	"GET /v1/history/state":    {requirement: anyUser},
	"GET /v1/history/diff":     {requirement: reads, target: "/v1/history/diff?prefix=in/&rev=1"},
	"GET /v1/history/blame":    {requirement: reads, target: "/v1/history/blame?prefix=in/"},
	"POST /v1/history/undo":    {requirement: anyUser, body: invalidBody},
	"POST /v1/history/purge":   {requirement: cluster, body: invalidBody},
	"GET /v1/audit":            {requirement: auth},
	"GET /v1/cluster/history":  {requirement: anyUser},
	"PUT /v1/cluster/history":  {requirement: cluster, body: invalidBody},
	"GET /v1/limits":           {requirement: anyUser},

	"GET /v1/locks":              {requirement: reads, target: "/v1/locks?prefix=in/"},
	"GET /v1/locks/{name...}":    {requirement: reads, target: "/v1/locks/in/lock"},
	"POST /v1/locks/{name...}":   {requirement: both, target: "/v1/locks/in/lock"}, // another client holds the lock
	"PUT /v1/locks/{name...}":    {requirement: reads, target: "/v1/locks/in/lock?lease=77"},
	"DELETE /v1/locks/{name...}": {requirement: reads, target: "/v1/locks/in/lock?lease=77"},

	"POST /v1/leases":       {requirement: anyUser, target: "/v1/leases?ttl=1s"},
	"GET /v1/leases/{name}": {requirement: reads, target: "/v1/leases/1b59"},
	"PUT /v1/leases/{name}": {requirement: writes, target: "/v1/leases/1b59"},

	// TestQueuePermissions tests the changes of existing jobs.
	"GET /v1/queues":                    {requirement: reads, target: "/v1/queues?prefix=in/"},
	"GET /v1/queues/{name...}":          {requirement: reads, target: "/v1/queues/in/q"},
	"POST /v1/queues/{name...}":         {requirement: writes, target: "/v1/queues/in/added", body: `{"data":""}`},
	"POST /v1/queue-claims/{name...}":   {requirement: reads, target: "/v1/queue-claims/in/q?lease=77"},
	"PUT /v1/queue-claims/{name...}":    {requirement: reads, target: "/v1/queue-claims/in/q?lease=77"},
	"PATCH /v1/queue-claims/{name...}":  {requirement: reads, target: "/v1/queue-claims/in/q?lease=77"},
	"DELETE /v1/queue-claims/{name...}": {requirement: reads, target: "/v1/queue-claims/in/q?lease=77"},
	"POST /v1/failed-jobs/{name...}":    {requirement: reads, target: "/v1/failed-jobs/in/q?entry=0000000000000001-a-1"},
	"DELETE /v1/failed-jobs/{name...}":  {requirement: reads, target: "/v1/failed-jobs/in/q?entry=0000000000000001-a-1"},

	// TestServicePermissions tests tokens for one service.
	"GET /v1/services":                  {requirement: root},
	"GET /v1/services/{instance...}":    {requirement: root, target: "/v1/services/web"},
	"PUT /v1/services/{instance...}":    {requirement: root, target: "/v1/services/web/a", body: `{"address":"10.0.0.1","port":80}`, once: true},
	"DELETE /v1/services/{instance...}": {requirement: root, target: "/v1/services/web/gone"},

	"PUT /v1/service-maintenance/{instance...}":    {requirement: root, target: "/v1/service-maintenance/web/gone"},
	"DELETE /v1/service-maintenance/{instance...}": {requirement: root, target: "/v1/service-maintenance/web/gone"},
}

// pagePrefixes contains pages with several paths and the same need.
var pagePrefixes = map[string]page{
	"/livez/":       {requirement: nothing},
	"/readyz/":      {requirement: nothing},
	"/debug/pprof/": {requirement: profiles},
}
