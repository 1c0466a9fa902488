package doctor

import (
	"errors"
	"strings"
	"testing"
)

func TestCrashIsExplainedWithoutItsMessage(t *testing.T) {
	const throw = "3 boot\n\nruntime stack:\nruntime.throw({0x1, 0x2})\n\tpanic.go:1\n"
	for text, want := range map[string]string{
		"":                         unknownCrash.Cause,
		"3 boot\n":                 "probably killed",
		"failure: file too large":  "failed: file too large",
		"3 boot 60\n":              "60s of CPU time",
		"2 boot\n":                 "out of memory",
		"0 other\n":                "rebooted",
		"2 boot\npanic: CANARY\n":  "a panic",
		"3 boot\nSIGABRT: abort\n": "SIGABRT",
		"3 boot\npanic: cannot allocate memory\n": "ran out of memory",
		throw + "runtime.sysMapOS(0x1)\n":         "ran out of memory",
		throw + "runtime.newosproc(0x1)\n":        "a thread",
	} {
		got := explainCrash(text, machineState{oomKills: 3, bootID: "boot"}, false).Cause
		if !strings.Contains(got, want) || strings.Contains(got, "CANARY") {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestAbortIsNotBlamedOnAnotherProcess(t *testing.T) {
	for code, want := range map[string]string{
		"18446744073709551610": "a thread",
		"4294967290":           "a thread",
		"0":                    "ended by SIGABRT",
	} {
		got := explainOutput("SIGABRT: abort\nPC=0x1 m=0 sigcode=" + code + "\n").Cause
		if !strings.Contains(got, want) {
			t.Errorf("code %s: got %q, want %q", code, got, want)
		}
	}
}

// With cgo, the stack of a new thread can be the allocation that exceeds a limit of memory.
func TestAbortAdvisesOnMemoryAndThreads(t *testing.T) {
	advice := explainOutput("SIGABRT: abort\nPC=0x1 m=0 sigcode=4294967290\n").Next
	if !strings.Contains(advice, memoryAdvice) || !strings.Contains(advice, threadAdvice) {
		t.Errorf("the advice is %q, want that for memory and that for threads", advice)
	}
}

func TestOnlyACleanStopLeavesNoEvidence(t *testing.T) {
	dir := t.TempDir()
	first, endFirst := new(Record).WatchProcess(dir, true)
	defer endFirst(nil)
	afterCrash, end := new(Record).WatchProcess(dir, true)
	end(nil)
	afterStop, end := new(Record).WatchProcess(dir, true)
	if first != nil || afterCrash == nil || afterStop != nil {
		t.Errorf("first start: %v, after a crash: %v, after a stop: %v", first, afterCrash, afterStop)
	}
	end(errors.New("a fault"))
	got, end := new(Record).WatchProcess(dir, true)
	end(nil)
	if got == nil || !strings.Contains(got.Cause, "a fault") {
		t.Errorf("after a failure: %v", got)
	}
}

func TestLimitOfCPUTimeIsNotBlamedInAnApplication(t *testing.T) {
	if got := explainCrash("3 boot 60\n", machineState{oomKills: 3, bootID: "boot"}, true); got != unknownCrash {
		t.Errorf("got %+v", got)
	}
}
