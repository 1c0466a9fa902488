package recovery

import (
	"errors"
	"testing"
)

func TestLostMemberListIsNotAnEmptyOne(t *testing.T) {
	var r Result
	r.Member.ClusterName = "prod"
	if err := r.checkOldCluster(); err != nil {
		t.Errorf("the only member with complete data: %v", err)
	}
	r.Damage = []error{errors.New("the log is missing")}
	if r.checkOldCluster() == nil {
		t.Error("a member without its log has concluded that it is the only one")
	}
}
