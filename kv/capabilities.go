package kv

import (
	"context"
	"io"
	"reflect"

	"github.com/concord-kv/concord/observe"
)

// Capabilities contains the optional features of a member, beyond [Store] and [Cluster]. A nil
// field means that the member lacks that feature. A server reads the capabilities once, when it
// starts; see [CapabilitiesOf].
//
// Do not add fields. Package internal/keys/wiring describes the one way to add a function of a
// member.
type Capabilities struct {
	// Owner is the store or cluster that these capabilities describe. [CapabilitiesOf] uses it to
	// tell the store itself from a wrapper that only embeds the store.
	Owner any

	// Auth stores users and roles, and checks the permissions of clients. If Auth is nil,
	// a server permits all requests of all clients.
	Auth AuthStore
	// AccessTokens stores access tokens.
	AccessTokens AccessTokenStore
	// CallbackWatcher serves idle watches without a goroutine per watch.
	CallbackWatcher CallbackWatcher
	// KeepAliveMany renews several leases in one step. The results have the order of ids. A result
	// with the TTL 0 means that the lease was not renewed; [Leaser.KeepAlive] returns the reason.
	KeepAliveMany func(ctx context.Context, ids []LeaseID) ([]LeaseResult, error)

	// ClusterAdmin returns the state of all members.
	ClusterAdmin ClusterAdmin
	// Autopilot reads and sets the settings of the autopilot, which manages the members.
	Autopilot AutopilotAdmin
	// ReadSettings gets and sets the settings that control how reads are served.
	ReadSettings ReadSettings
	// Alarms raises and clears alarms.
	Alarms AlarmAdmin
	// MemberRules returns the values of the settings that correspond to etcd's options
	// --strict-reconfig-check and --max-learners. The defaults are true and 1, as in
	// etcd. A maxLearners below 1 means no limit.
	MemberRules func() (strict bool, maxLearners int)

	// Health reports conditions that affect the member.
	Health HealthReporter
	// Stats returns the statistics of the member.
	Stats StatsReporter
	// ServerStats lets the API server pass its statistics to the member.
	ServerStats ServerStatsSink
	// Observe makes the member report its events to o. count runs after each API call. The returned
	// function unregisters both.
	Observe func(o observe.Observer, count func(observe.API)) (stop func())
	// ReportLimit passes an event about one of the server's limits to all observers of the member.
	ReportLimit func(observe.Limit)

	// Identity returns the IDs and the term for response headers. It is faster than
	// [Cluster.Status].
	Identity func() (ClusterID, MemberID, Term)
	// PeerScheme returns the URL scheme of peer addresses, http or https.
	PeerScheme func() string
	// Backup writes a backup in Concord's format. If it returns an error, the backup is incomplete.
	Backup func(ctx context.Context, w io.Writer) error
	// RevisionAt returns the revision that the store had at a past time, as measured by the
	// cluster's clock ([Time]). The result can be too old by 3 s plus a quarter of the time that
	// has passed since then. It is 0 if the revision is unknown or compacted.
	RevisionAt func(Time) Revision
	// Image returns a view of the complete state of this member at one moment. The
	// caller must close the view.
	Image func() StoreView
	// CallerPermissions returns the roles of the caller of ctx, and the permissions of these roles
	// and of its access token. For the role [RootName], it returns no permissions. It reads only
	// local memory.
	CallerPermissions func(ctx context.Context) (roles []string, permissions []Permission, err error)

	// Callers reports how much load each client causes, and sets limits for clients.
	Callers CallerAdmin
	// TokenLimits returns the limits of an access token. The argument mark identifies the token;
	// see [TokenID.Mark]. The call reads only local memory.
	TokenLimits func(mark uint64) (_ TokenLimits, exists bool)
	// ReportCallers registers a callback that tells the member how much load each client causes.
	ReportCallers func(source func() []CallerUsage)

	// BackupScheduler reads and changes the stored backup schedule.
	BackupScheduler BackupScheduler
	// ReportSettings sets [MemberReport.Settings]. The caller must not modify the map afterwards.
	ReportSettings func(map[string]string)

	// Quotas and Schemas manage the rules for the keys with a prefix.
	Quotas  QuotaAdmin
	Schemas SchemaAdmin

	// History reads the recorded history of changes, and changes the settings for recording it.
	History History
	// Level reads and raises the feature level of the cluster.
	Level LevelAdmin
	// DemoteMember makes a voter a learner until [Cluster.PromoteMember] is called for it. It fails
	// if the other voters would have no majority.
	DemoteMember func(ctx context.Context, id MemberID) error
	// AwaitMemberChanges waits until a majority of the voters has stored the membership changes
	// that this member has applied. If that takes too long, it returns an error that matches
	// [ErrUnavailable].
	AwaitMemberChanges func(context.Context) error
	// RotateKeys executes the next step of the replacement of the cluster's secrets; see
	// [KeyRotation]. The caller needs the role root.
	RotateKeys func(context.Context, KeyRotation) (KeyRotationResult, error)
}

// CapabilitiesOf returns the capabilities of the member that a server uses through store and
// cluster. It calls the method Capabilities of both. If a type does not have this method, it
// supports a capability if it implements the interface of the capability, or has a method with the
// name of the field. This detection by methods covers only the fields of [Capabilities] up to
// Image. A type that embeds a member inherits the capabilities of the member, but its own methods
// take precedence for these fields.
//
// Both arguments may be wrappers that hide the other methods of the member. Therefore, if store
// does not support Auth or AccessTokens, those of cluster are used. CallbackWatcher and
// KeepAliveMany are used only if store itself supports them, because those of the member behind a
// wrapper would bypass the wrapper.
func CapabilitiesOf(store Store, cluster Cluster) Capabilities {
	own, c := capabilitiesOf(store), capabilitiesOf(cluster)
	c.CallbackWatcher, c.KeepAliveMany = own.CallbackWatcher, own.KeepAliveMany
	if own.Auth != nil {
		c.Auth = own.Auth
	}
	if own.AccessTokens != nil {
		c.AccessTokens = own.AccessTokens
	}
	return c
}

func capabilitiesOf(v any) Capabilities {
	member, ok := v.(interface{ Capabilities() Capabilities })
	if !ok {
		return implementedBy(v)
	}
	declared := member.Capabilities()
	if declared.Owner != nil && reflect.TypeOf(declared.Owner).Comparable() && declared.Owner == v {
		return declared
	}
	c := implementedBy(v)
	for field, value := range reflect.ValueOf(&c).Elem().Fields() {
		if value.IsNil() {
			value.Set(reflect.ValueOf(declared).FieldByIndex(field.Index))
		}
	}
	c.Owner, c.CallbackWatcher, c.KeepAliveMany = nil, nil, nil // they would bypass the wrapper
	return c
}

// implementedBy finds the capabilities of v with type assertions for the optional interfaces. Do
// not add new capabilities to this function.
func implementedBy(v any) (c Capabilities) {
	c.Auth, _ = v.(AuthStore)
	c.AccessTokens, _ = v.(AccessTokenStore)
	c.CallbackWatcher, _ = v.(CallbackWatcher)
	c.ClusterAdmin, _ = v.(ClusterAdmin)
	c.Autopilot, _ = v.(AutopilotAdmin)
	c.ReadSettings, _ = v.(ReadSettings)
	c.Health, _ = v.(HealthReporter)
	c.Stats, _ = v.(StatsReporter)
	c.ServerStats, _ = v.(ServerStatsSink)
	if m, ok := v.(AlarmAdmin); ok {
		c.Alarms = m
	} else if m, ok := v.(interface{ Alarms() []Alarm }); ok {
		c.Alarms = alarmList{m}
	}
	if m, ok := v.(interface{ MemberRules() (bool, int) }); ok {
		c.MemberRules = m.MemberRules
	}
	if m, ok := v.(interface {
		Listen(observe.Observer, func(observe.API)) (stop func())
		TellLimit(observe.Limit)
	}); ok {
		c.Observe, c.ReportLimit = m.Listen, m.TellLimit
	}
	if m, ok := v.(interface {
		Identity() (ClusterID, MemberID, Term)
	}); ok {
		c.Identity = m.Identity
	}
	if m, ok := v.(interface{ PeerScheme() string }); ok {
		c.PeerScheme = m.PeerScheme
	}
	if m, ok := v.(interface {
		Backup(context.Context, io.Writer) error
	}); ok {
		c.Backup = m.Backup
	}
	if m, ok := v.(interface{ RevisionAt(Time) Revision }); ok {
		c.RevisionAt = m.RevisionAt
	}
	if m, ok := v.(interface{ Image() StoreView }); ok {
		c.Image = m.Image
	}
	return c
}

// alarmList implements AlarmAdmin for a cluster that can only list its alarms.
type alarmList struct {
	cluster interface{ Alarms() []Alarm }
}

func (l alarmList) Alarms() []Alarm { return l.cluster.Alarms() }

func (alarmList) SetAlarm(context.Context, Alarm, bool) (bool, error) { return false, ErrUnsupported }

func (alarmList) Downgrade() string { return "" }

func (alarmList) SetDowngrade(context.Context, string) error { return ErrUnsupported }
