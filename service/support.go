package service

import (
	"context"
	"slices"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// extendedLevel is the feature level that members need for the newer service features. Examples are
// disabled instances and tags with spaces; [Instance.extension] lists more.
const extendedLevel = 2

// extension checks whether the service instance uses a feature that Concord's first release lacks.
// It returns the name of that feature, or "". The instance must be valid.
func (in Instance) extension() string {
	switch c := in.Check; {
	case strings.Contains(in.ID, "/"):
		return "instance IDs with a slash"
	case slices.ContainsFunc(in.Tags, isExtendedTag):
		return "tags with spaces or commas"
	case c != nil && c.Method+c.Headers+c.CACert+c.ServerName != "":
		return "health checks with a method, headers, a CA certificate or a server name"
	}
	return ""
}

func isExtendedTag(tag string) bool { return strings.ContainsAny(tag, " ,") }

// requireSupport returns an error if any member runs a version of Concord that is too old for the
// newer service features; see extendedLevel. The argument feature appears only in the error
// message.
func requireSupport(ctx context.Context, s kv.KV, feature string) error {
	supported, err := isSupported(ctx, s)
	if supported || err != nil {
		return err
	}
	if usesExtendedLevel(ctx, s) { // a new cluster is ready before its members publish their levels
		return nil
	}
	err = kv.Errorf(kv.FailedPrecondition, "not all members support %s; nothing was done: %w", feature, kv.ErrUnsupported)
	return kv.WithNextStep(err, "upgrade all members")
}

// isSupported reports whether all members support the newer service discovery features; see
// extendedLevel. It also returns true if s provides no information about members.
func isSupported(ctx context.Context, s kv.KV) (bool, error) {
	switch cluster := s.(type) {
	case interface {
		MemberLevel(context.Context) (uint32, error)
	}: // the member list of a network client contains no levels
		level, err := cluster.MemberLevel(ctx)
		return err == nil && level >= extendedLevel, err
	case memberLister:
		members, err := cluster.Members(ctx)
		isOld := func(m kv.Member) bool { return m.Name != "" && m.Level < extendedLevel } // a member without a name has not started
		return err == nil && !slices.ContainsFunc(members, isOld), err
	}
	return true, nil
}

// usesExtendedLevel reports whether the level of the cluster keeps older members from starting.
func usesExtendedLevel(ctx context.Context, s kv.KV) bool {
	cluster, ok := s.(interface {
		Level(context.Context) (kv.ClusterLevel, error)
	})
	if !ok {
		return false
	}
	level, err := cluster.Level(ctx)
	return err == nil && level.Current >= extendedLevel
}

type memberLister interface {
	Members(context.Context) ([]kv.Member, error)
}
