package main

import (
	"math"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

// quietRange contains values of a metric for which an alert cannot fire. A counter must stay in its
// range since the start of the member, which is stricter than the window of the alert.
type quietRange struct {
	metric, labels string  // labels is a regular expression
	least, most    float64 // least applies to each series, and most to their sum
}

func atMost(metric string, most float64) quietRange { return quietRange{metric: metric, most: most} }

func atLeast(metric string, least float64) quietRange {
	return quietRange{metric: metric, least: least, most: math.Inf(1)}
}

// quietRanges returns the range for each alert, in a cluster of three without scheduled backups.
func quietRanges() map[string]quietRange {
	const day = 24 * 3600
	now := float64(time.Now().Unix())
	return map[string]quietRange{
		"ConcordNoLeader":             atLeast("concord_leader_known", 1),
		"ConcordDown":                 atLeast("concord_up_seconds", 0),
		"ConcordMemberWithoutLeader":  atLeast("concord_leader_known", 1),
		"ConcordMajorityAtRisk":       atLeast("concord_failures_tolerated", 1),
		"ConcordMemberDown":           atLeast("concord_peer_connected", 1),
		"ConcordZoneCritical":         atMost("concord_zones", 2),
		"ConcordMemberBehind":         atMost("concord_peer_lag_entries", 10_000),
		"ConcordTooManyLeaderChanges": atMost("concord_leader_changes_total", 3),
		"ConcordWritesFail":           atMost("concord_proposals_failed_total", 300),
		"ConcordDiskFull":             atMost("concord_disk_full", 0),
		"ConcordMemoryFull":           atMost("concord_memory_full", 0),
		"ConcordMembersDiffer":        atMost("concord_alarm", 0),
		"ConcordNoSpaceAlarm":         atMost("concord_alarm", 0),
		"ConcordCertificateEnds":      atLeast("concord_certificate_expiry_timestamp_seconds", now+14*day),
		"ConcordAuthDenied":           {metric: "concord_auth_decisions_total", labels: `decision="(?:[^l]|login[^"])`, most: 100 / 3},
		"ConcordLimitHit":             atMost("concord_limit_hits_total", 0),
		"ConcordSnapshotFails":        atMost("concord_snapshot_errors_total", 0),
		"ConcordBackupFailed":         atMost("concord_backup_errors_total", 0),
		"ConcordBackupOld":            atMost("concord_up_seconds", day),
		"ConcordScheduledBackupFails": atMost("concord_scheduled_backup_failing", 0),
		"ConcordScheduledBackupOld":   atMost("concord_scheduled_backup_verified_timestamp_seconds", 0),
		"ConcordScheduledUploadOld":   atMost("concord_scheduled_backup_upload_timestamp_seconds", 0),
		"ConcordQuotaNearlyFull":      atMost("concord_quota_used_ratio", 0),
		"ConcordWatchBehind":          atMost("concord_watch_lag_revisions", 10_000),
		"ConcordFinding":              {metric: "concord_findings", labels: `severity="(?:warning|critical)`},
	}
}

// alertsOfMachine measure the machine, which other tests share. They are not checked.
var alertsOfMachine = map[string]bool{
	"ConcordWritesSlow": true, "ConcordDiskStalled": true, "ConcordDiskSlow": true, "ConcordDiskFilling": true,
	"ConcordMemoryNearLimit": true, "ConcordClockOff": true,
}

func TestEachAlertHasAQuietRange(t *testing.T) {
	text, err := os.ReadFile("../../deploy/prometheus/alerts.yaml")
	if err != nil {
		t.Fatal(err)
	}
	ranges := quietRanges()
	rules := regexp.MustCompile(`- alert: (\w+)\s+expr: (.*)`).FindAllStringSubmatch(string(text), -1)
	if known := len(ranges) + len(alertsOfMachine); len(rules) != known {
		t.Errorf("got %d alerts, want %d", len(rules), known)
	}
	for _, rule := range rules {
		name, expression := rule[1], rule[2]
		r, hasRange := ranges[name]
		if !alertsOfMachine[name] && !(hasRange && strings.Contains(expression, r.metric)) {
			t.Errorf("quietRanges has no metric of the alert %s", name)
		}
	}
}

// checkAlerts skips the value NaN, with which only the leader has some metrics.
func (m *siteMachine) checkAlerts(metrics string) {
	for alert, r := range quietRanges() {
		series := regexp.MustCompile(`(?m)^`+r.metric+`\b.*`+r.labels+`.* (\S+)$`).FindAllStringSubmatch(metrics, -1)
		if len(series) == 0 && math.IsInf(r.most, 1) {
			m.Errorf("on %s, the metric %s is missing", m.name, r.metric)
		}
		sum := 0.0
		for _, match := range series {
			value, err := strconv.ParseFloat(match[1], 64)
			m.check(err)
			if math.IsNaN(value) {
				continue
			}
			sum += value
			if value < r.least || sum > r.most {
				m.Errorf("on %s, %s has a reason to fire: %s", m.name, alert, match[0])
			}
		}
	}
}
