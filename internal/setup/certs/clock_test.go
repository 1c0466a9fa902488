package certs

import (
	"crypto/x509"
	"testing"
	"testing/synctest"
	"time"
)

func TestAuthorityFromWrongClockWorksAfterTheCorrection(t *testing.T) {
	correct := earliestDate.AddDate(3, 0, 0)
	for name, clock := range map[string]time.Time{
		"no battery": {}, "behind": correct.Add(-8 * time.Hour),
		"ahead": correct.Add(8 * time.Hour), "far ahead": correct.AddDate(30, 0, 0),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { // virtual time starts in the year 2000
				time.Sleep(time.Until(clock))
				a, err := newAuthority("test authority", AuthorityLifetime)
				if err != nil {
					t.Fatal(err)
				}
				member, err := a.signMember([]string{MemberName}, correct)
				if err != nil {
					t.Fatal(err)
				}
				roots := x509.NewCertPool()
				roots.AddCert(a.cert)
				if _, err := member.Leaf.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: correct}); err != nil {
					t.Error(err)
				}
			})
		})
	}
}
