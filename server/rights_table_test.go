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
	method string
	need   requirement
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
			if _, ok := extension.CombinedKinds[r.method]; ok {
				combined := r
				combined.method, combined.inner = extension.CombinedMethod, r.method
				all = append(all, combined)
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
	{method: "/etcdserverpb.KV/Range", need: reads, body: `{"key":'in/key'}`},
	{method: "/etcdserverpb.KV/Range", need: reads, body: `{"key":'in/',"range_end":'in0',"serializable":true}`},
	{method: "/etcdserverpb.KV/Range", need: outside, body: `{"key":'out/key'}`},
	{method: "/etcdserverpb.KV/Range", need: root, body: everything},
	{method: "/etcdserverpb.KV/RangeStream", need: reads, body: `{"key":'in/',"range_end":'in0'}`},
	{method: "/etcdserverpb.KV/RangeStream", need: root, body: everything},
	{method: "/etcdserverpb.KV/Put", need: writes, body: `{"key":'in/new',"value":'x'}`},
	{method: "/etcdserverpb.KV/Put", need: both, body: `{"key":'in/new',"value":'x',"prev_kv":true}`},
	{method: "/etcdserverpb.KV/Put", need: writes, body: putLeased},
	{method: "/etcdserverpb.KV/Put", need: outside, body: `{"key":'out/new',"value":'x'}`},
	{method: "/etcdserverpb.KV/DeleteRange", need: writes, body: `{"key":'in/gone'}`},
	{method: "/etcdserverpb.KV/DeleteRange", need: both, body: `{"key":'in/gone',"prev_kv":true}`},
	{method: "/etcdserverpb.KV/DeleteRange", need: root, body: everything, changesState: true},
	{method: "/etcdserverpb.KV/Txn", need: reads, body: `{` + compareIn + `,"success":[{"request_range":{"key":'in/key'}}]}`},
	{method: "/etcdserverpb.KV/Txn", need: writes, body: `{"failure":[` + putIn + `]}`},
	{method: "/etcdserverpb.KV/Txn", need: writes, body: nestedWrite},
	{method: "/etcdserverpb.KV/Txn", need: both, body: `{` + compareIn + `,"success":[` + putIn + `]}`},
	{method: "/etcdserverpb.KV/Compact", need: cluster, body: `{"revision":1099511627776}`},
	{method: "/etcdserverpb.Watch/Watch", need: reads, body: `{"create_request":{"key":'in/',"range_end":'in0'}}`},
	{method: "/etcdserverpb.Watch/Watch", need: outside, body: `{"create_request":{"key":'out/key'}}`},
	{method: "/etcdserverpb.Watch/Watch", need: root, body: `{"create_request":` + everything + `}`},
}

var leaseRows = []row{
	{method: "/etcdserverpb.Lease/LeaseGrant", need: anyUser, body: fmt.Sprintf(`{"TTL":600,"ID":%d}`, sessionLease)},
	{method: "/etcdserverpb.Lease/LeaseRevoke", need: anyUser, body: fmt.Sprintf(`{"ID":%d}`, unknownID)},
	{method: "/etcdserverpb.Lease/LeaseRevoke", need: writes, body: fmt.Sprintf(`{"ID":%d}`, keyLease), changesState: true},
	{method: "/etcdserverpb.Lease/LeaseKeepAlive", need: writes, body: fmt.Sprintf(`{"ID":%d}`, keyLease)},
	{method: "/etcdserverpb.Lease/LeaseTimeToLive", need: anyUser, body: fmt.Sprintf(`{"ID":%d}`, keyLease)},
	{method: "/etcdserverpb.Lease/LeaseTimeToLive", need: reads, body: fmt.Sprintf(`{"ID":%d,"keys":true}`, keyLease)},
	{method: "/etcdserverpb.Lease/LeaseLeases", need: reads, body: `{}`},
}

var clusterRows = []row{
	{method: "/etcdserverpb.Cluster/MemberAdd", need: cluster, body: `{"peerURLs":["http://127.0.0.1:1"],"isLearner":true}`, changesState: true},
	{method: "/etcdserverpb.Cluster/MemberRemove", need: cluster, body: `{"ID":77}`},
	{method: "/etcdserverpb.Cluster/MemberUpdate", need: cluster, body: `{"ID":77,"peerURLs":["http://127.0.0.1:1"]}`},
	{method: "/etcdserverpb.Cluster/MemberPromote", need: cluster, body: `{"ID":77}`},
	{method: "/etcdserverpb.Cluster/MemberList", need: anyUser, body: `{}`},
	{method: "/etcdserverpb.Cluster/MemberList", need: anyUser, body: `{"linearizable":true}`},
	{method: "/etcdserverpb.Maintenance/Alarm", need: anyUser, body: `{}`},
	{method: "/etcdserverpb.Maintenance/Alarm", need: cluster, body: `{"action":"DEACTIVATE","alarm":"NOSPACE"}`},
	{method: "/etcdserverpb.Maintenance/Status", need: anyUser, body: `{}`},
	{method: "/etcdserverpb.Maintenance/Defragment", need: cluster, body: `{}`},
	{method: "/etcdserverpb.Maintenance/Hash", need: backup, body: `{}`},
	{method: "/etcdserverpb.Maintenance/HashKV", need: backup, body: `{}`},
	{method: "/etcdserverpb.Maintenance/Snapshot", need: backup, body: `{}`},
	{method: "/etcdserverpb.Maintenance/MoveLeader", need: cluster, body: `{"targetID":77}`},
	{method: "/etcdserverpb.Maintenance/Downgrade", need: cluster, body: `{"action":"VALIDATE","version":"3.6.0"}`},
}

// authRows do not change users or roles, so that login tokens stay valid.
var authRows = []row{
	{method: "/etcdserverpb.Auth/AuthStatus", need: goodToken, body: `{}`},
	{method: "/etcdserverpb.Auth/Authenticate", need: nothing, body: `{"name":"insider","password":"` + kv.NewSecretToken() + `"}`},
	{method: "/etcdserverpb.Auth/AuthEnable", need: auth, body: `{}`},
	{method: "/etcdserverpb.Auth/AuthDisable", need: root, body: `{}`, changesState: true},
	{method: "/etcdserverpb.Auth/UserAdd", need: auth, body: `{"name":"insider","options":{"no_password":true}}`},
	{method: "/etcdserverpb.Auth/UserGet", need: auth, body: `{"name":"root"}`},
	{method: "/etcdserverpb.Auth/UserList", need: auth, body: `{}`},
	{method: "/etcdserverpb.Auth/UserDelete", need: auth, body: `{"name":"nobody"}`},
	{method: "/etcdserverpb.Auth/UserChangePassword", need: auth, body: `{"name":"nobody","password":"x"}`},
	{method: "/etcdserverpb.Auth/UserGrantRole", need: auth, body: `{"user":"nobody","role":"none"}`},
	{method: "/etcdserverpb.Auth/UserGrantRole", need: root, body: `{"user":"insider","role":"root"}`, changesState: true},
	{method: "/etcdserverpb.Auth/UserRevokeRole", need: auth, body: `{"name":"nobody","role":"none"}`},
	{method: "/etcdserverpb.Auth/RoleAdd", need: auth, body: `{"name":"inside"}`},
	{method: "/etcdserverpb.Auth/RoleGet", need: auth, body: `{"role":"root"}`},
	{method: "/etcdserverpb.Auth/RoleList", need: auth, body: `{}`},
	{method: "/etcdserverpb.Auth/RoleDelete", need: auth, body: `{"role":"none"}`},
	{method: "/etcdserverpb.Auth/RoleGrantPermission", need: auth, body: `{"name":"none","perm":{"key":'k'}}`},
	{method: "/etcdserverpb.Auth/RoleRevokePermission", need: auth, body: `{"role":"none","key":'k'}`},
}

// heldElection is the key of the election's leader, with a wrong revision.
const heldElection = `{"name":'in/election',"key":'in/election/1b5a',"lease":7002,"rev":77}`

// lockRows use locks and elections that the caller already holds.
var lockRows = []row{
	{method: "/v3lockpb.Lock/Lock", need: both, body: `{"name":'in/lock',"lease":7002}`},
	{method: "/v3lockpb.Lock/Unlock", need: writes, body: `{"key":'in/nothing'}`},
	{method: "/v3electionpb.Election/Campaign", need: both, body: `{"name":'in/election',"lease":7002,"value":'x'}`},
	{method: "/v3electionpb.Election/Proclaim", need: both, body: `{"leader":` + heldElection + `,"value":'x'}`},
	{method: "/v3electionpb.Election/Leader", need: reads, body: `{"name":'in/election'}`},
	{method: "/v3electionpb.Election/Observe", need: reads, body: `{"name":'in/election'}`},
	{method: "/v3electionpb.Election/Resign", need: both, body: `{"leader":` + heldElection + `}`},
}

var publicRows = []row{
	{method: "/grpc.health.v1.Health/Check", need: nothing, body: `{}`},
	{method: "/grpc.health.v1.Health/List", need: nothing, body: `{}`},
	{method: "/grpc.health.v1.Health/Watch", need: nothing, body: `{}`},
	{method: "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", need: nothing, body: `{"list_services":"x"}`},
	{method: "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", need: nothing, body: `{"list_services":"x"}`},
}

// page is the need of an HTTP page or route.
type page struct {
	need requirement
	// target is the path and query of the request; default: the path of the route.
	target, body string
	// once is changesState of a row. An open page returns status 200 to all clients.
	once, open bool
}

// invalidBody is rejected only after the rights have been checked.
const invalidBody = `{"no such field":1}`

// pageRows contains every HTTP route except those of the gateway.
var pageRows = map[string]page{
	"/":             {need: nothing, open: true},
	"/version":      {need: nothing, open: true},
	"/health":       {need: nothing, open: true},
	"/livez":        {need: nothing, open: true},
	"/readyz":       {need: nothing, open: true},
	"/metrics":      {need: nothing, open: true},
	"/debug/vars":   {need: profiles},
	"/debug/pprof/": {need: profiles},
	"/v1/":          {need: nothing},
	"/v3/":          {need: nothing}, // the path itself is not a method

	// These take as long as the request says.
	"/debug/pprof/profile": {need: profiles, once: true},
	"/debug/pprof/trace":   {need: profiles, once: true},

	"GET /v1/openapi.yaml": {need: nothing, open: true},

	"POST /v1/cluster/rotate-keys": {need: root, body: `{}`},

	"GET /v1/cluster/status":       {need: anyUser},
	"GET /v1/cluster/identity":     {need: anyUser},
	"POST /v1/cluster/join":        {need: nothing, body: invalidBody},
	"GET /v1/cluster/members":      {need: anyUser},
	"GET /v1/cluster/autopilot":    {need: anyUser},
	"PUT /v1/cluster/autopilot":    {need: cluster, body: invalidBody},
	"GET /v1/cluster/reads":        {need: anyUser},
	"PUT /v1/cluster/reads":        {need: cluster, body: invalidBody},
	"GET /v1/cluster/level":        {need: anyUser},
	"PUT /v1/cluster/level":        {need: cluster, body: invalidBody},
	"POST /v1/cluster/add":         {need: cluster, body: invalidBody},
	"POST /v1/cluster/demote":      {need: cluster, body: invalidBody},
	"POST /v1/cluster/promote":     {need: cluster, body: invalidBody},
	"POST /v1/cluster/remove":      {need: cluster, body: invalidBody},
	"POST /v1/cluster/move-leader": {need: cluster, body: invalidBody},
	"POST /v1/cluster/leave":       {need: cluster, body: invalidBody},

	"POST /v1/cluster/clear-alarm":   {need: cluster, body: invalidBody},
	"GET /v1/cluster/quotas":         {need: anyUser},
	"PUT /v1/cluster/quotas":         {need: cluster, body: invalidBody},
	"DELETE /v1/cluster/quotas":      {need: cluster},
	"GET /v1/cluster/schemas":        {need: anyUser},
	"PUT /v1/cluster/schemas":        {need: cluster, body: `{"prefix": "s/"}`},
	"GET /v1/readers":                {need: reads, target: "/v1/readers?prefix=in/"},
	"PUT /v1/readers":                {need: anyUser, body: invalidBody},
	"DELETE /v1/readers":             {need: anyUser},
	"DELETE /v1/cluster/schemas":     {need: cluster, target: "/v1/cluster/schemas?prefix=s/"},
	"POST /v1/cluster/schemas/check": {need: anyUser, body: invalidBody},
	"GET /v1/cluster/backups":        {need: anyUser},
	"PUT /v1/cluster/backups":        {need: root, body: invalidBody},
	"DELETE /v1/cluster/backups":     {need: root},
	"GET /v1/cluster/samples":        {need: anyUser},
	"GET /v1/cluster/diagnosis":      {need: profiles},
	"GET /v1/cluster/callers":        {need: profiles},
	"GET /v1/cluster/leases":         {need: anyUser},
	"PUT /v1/cluster/leases":         {need: cluster, body: invalidBody},

	"POST /v1/login":           {need: nothing, body: invalidBody},
	"GET /v1/login":            {need: nothing},
	"DELETE /v1/login":         {need: nothing},
	"GET /v1/auth/self":        {need: anyUser},
	"GET /v1/auth/users":       {need: auth},
	"GET /v1/auth/roles":       {need: auth},
	"GET /v1/auth/readers":     {need: auth, target: "/v1/auth/readers?key=k"},
	"GET /v1/leases":           {need: reads},
	"DELETE /v1/leases/{name}": {need: writes, target: "/v1/leases/1b59", once: true}, // keyLease

	"GET /v1/log-level": {need: profiles},
	"PUT /v1/log-level": {need: cluster, body: invalidBody},

	"POST /v1/login/jwt":                  {need: nothing, body: invalidBody},
	"POST /v1/sso-start":                  {need: nothing, body: invalidBody},
	"POST /v1/sso-finish":                 {need: nothing, body: invalidBody},
	"POST /v1/auth/can-jwt":               {need: auth, body: invalidBody},
	"GET /v1/auth/logins":                 {need: auth},
	"DELETE /v1/auth/logins/{name}":       {need: auth, target: "/v1/auth/logins/0123456789abcdef"},
	"GET /v1/auth/issuers":                {need: auth},
	"PUT /v1/auth/issuers/{name}":         {need: auth, body: invalidBody},
	"DELETE /v1/auth/issuers/{name}":      {need: root},
	"PUT /v1/auth/issuer-rules/{name}":    {need: auth, body: invalidBody},
	"DELETE /v1/auth/issuer-rules/{name}": {need: auth},

	"POST /v1/auth/offboard":        {need: auth, body: invalidBody},
	"GET /v1/auth/expired-tokens":   {need: auth},
	"GET /v1/cluster/secret-keys":   {need: anyUser},
	"PATCH /v1/cluster/secret-keys": {need: cluster, body: invalidBody},

	// A token may list itself and check its own access.
	"GET /v1/auth/tokens":           {need: ownToken},
	"POST /v1/auth/tokens":          {need: auth, body: invalidBody},
	"PATCH /v1/auth/tokens/{name}":  {need: auth, body: invalidBody},
	"DELETE /v1/auth/tokens/{name}": {need: auth},
	"POST /v1/auth/can":             {need: auth, body: `{"who":"user:nobody","access":"read","key":"k"}`},

	"GET /v1/keys/{key...}":    {need: reads, target: "/v1/keys/in/key"},
	"PUT /v1/keys/{key...}":    {need: writes, target: "/v1/keys/in/new", body: "x"},
	"PATCH /v1/keys/{key...}":  {need: both, target: "/v1/keys/in/json", body: "{}"},
	"DELETE /v1/keys/{key...}": {need: writes, target: "/v1/keys/in/gone"},
	"GET /v1/keys":             {need: root},
	"PUT /v1/keys":             {need: outside, target: "/v1/keys?key=out/new", body: "x"},
	"PATCH /v1/keys":           {need: outside, target: "/v1/keys?key=out/json", body: "{}"},
	"DELETE /v1/keys":          {need: outside, target: "/v1/keys?prefix=out/gone/"},
	"POST /v1/txn":             {need: both, body: `{"if":[{"key":"in/key","exists":true}],"then":[{"put":"in/new","value":"x"}]}`},
	"GET /v1/revision":         {need: anyUser, target: "/v1/revision?at=1ms"},
	"GET /v1/watch":            {need: reads, target: "/v1/watch?prefix=in/"},

	// TestPermissions in package history tests the permissions for keys.
	"GET /v1/history":          {need: anyUser},
	"GET /v1/history/revision": {need: anyUser},
	"GET /v1/history/state":    {need: anyUser},
	"GET /v1/history/diff":     {need: reads, target: "/v1/history/diff?prefix=in/&rev=1"},
	"GET /v1/history/blame":    {need: reads, target: "/v1/history/blame?prefix=in/"},
	"POST /v1/history/undo":    {need: anyUser, body: invalidBody},
	"POST /v1/history/purge":   {need: cluster, body: invalidBody},
	"GET /v1/audit":            {need: auth},
	"GET /v1/cluster/history":  {need: anyUser},
	"PUT /v1/cluster/history":  {need: cluster, body: invalidBody},
	"GET /v1/limits":           {need: anyUser},

	"GET /v1/locks":              {need: reads, target: "/v1/locks?prefix=in/"},
	"GET /v1/locks/{name...}":    {need: reads, target: "/v1/locks/in/lock"},
	"POST /v1/locks/{name...}":   {need: both, target: "/v1/locks/in/lock"}, // another client holds the lock
	"PUT /v1/locks/{name...}":    {need: reads, target: "/v1/locks/in/lock?lease=77"},
	"DELETE /v1/locks/{name...}": {need: reads, target: "/v1/locks/in/lock?lease=77"},

	"POST /v1/leases":       {need: anyUser, target: "/v1/leases?ttl=1s"},
	"GET /v1/leases/{name}": {need: reads, target: "/v1/leases/1b59"},
	"PUT /v1/leases/{name}": {need: writes, target: "/v1/leases/1b59"},

	// TestQueuePermissions tests the changes of existing jobs.
	"GET /v1/queues":                    {need: reads, target: "/v1/queues?prefix=in/"},
	"GET /v1/queues/{name...}":          {need: reads, target: "/v1/queues/in/q"},
	"POST /v1/queues/{name...}":         {need: writes, target: "/v1/queues/in/added", body: `{"data":""}`},
	"POST /v1/queue-claims/{name...}":   {need: reads, target: "/v1/queue-claims/in/q?lease=77"},
	"PUT /v1/queue-claims/{name...}":    {need: reads, target: "/v1/queue-claims/in/q?lease=77"},
	"PATCH /v1/queue-claims/{name...}":  {need: reads, target: "/v1/queue-claims/in/q?lease=77"},
	"DELETE /v1/queue-claims/{name...}": {need: reads, target: "/v1/queue-claims/in/q?lease=77"},
	"POST /v1/failed-jobs/{name...}":    {need: reads, target: "/v1/failed-jobs/in/q?entry=0000000000000001-a-1"},
	"DELETE /v1/failed-jobs/{name...}":  {need: reads, target: "/v1/failed-jobs/in/q?entry=0000000000000001-a-1"},

	// TestServicePermissions tests tokens for one service.
	"GET /v1/services":                  {need: root},
	"GET /v1/services/{instance...}":    {need: root, target: "/v1/services/web"},
	"PUT /v1/services/{instance...}":    {need: root, target: "/v1/services/web/a", body: `{"address":"10.0.0.1","port":80}`, once: true},
	"DELETE /v1/services/{instance...}": {need: root, target: "/v1/services/web/gone"},

	"PUT /v1/service-maintenance/{instance...}":    {need: root, target: "/v1/service-maintenance/web/gone"},
	"DELETE /v1/service-maintenance/{instance...}": {need: root, target: "/v1/service-maintenance/web/gone"},
}

// pagePrefixes contains pages with several paths and the same need.
var pagePrefixes = map[string]page{
	"/livez/":       {need: nothing},
	"/readyz/":      {need: nothing},
	"/debug/pprof/": {need: profiles},
}
