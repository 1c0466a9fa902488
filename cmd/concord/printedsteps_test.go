package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/concord-kv/concord/test/harness/need"
)

// printedSteps is a cluster of three members that was formed in one of the four ways.
type printedSteps struct {
	*site
	way      string
	machines []*siteMachine
	token    string // for 'concord join'
	restores int
}

// TestPrintedSteps follows the output of a recovery and of a restore. The other members then return
// with their old data, and without data.
func TestPrintedSteps(t *testing.T) {
	need.Long(t)
	for _, way := range []string{"peers", "name", "init", "etcd"} {
		t.Run(way, func(t *testing.T) {
			p := &printedSteps{site: newSite(t), way: way}
			p.form()
			for _, prepare := range []func() []string{p.recoverFirst, p.restoreFirst} {
				p.startFirst(prepare)
				p.returnWithData()
				p.startFirst(prepare)
				p.returnEmpty()
			}
		})
	}
}

func (m *siteMachine) dataDir() string { return filepath.Join(m.home, "data") }

// settings returns the command with which m has always been started.
func (p *printedSteps) settings(m *siteMachine) []string {
	var list, urls, seeds []string
	for _, other := range p.machines {
		list = append(list, other.name+"="+other.peers)
		urls = append(urls, other.name+"=http://"+other.peers)
		seeds = append(seeds, other.peers)
	}
	serve := m.flags("serve", "--data-dir", m.dataDir(), "--secret-file", "secret")
	switch {
	case p.way == "peers":
		noDiscovery := []string{"CONCORD_NO_MULTICAST=false", "CONCORD_GOSSIP_ADDR="}
		return slices.Concat(noDiscovery, serve, []string{"--peers", strings.Join(list, ",")})
	case p.way == "name":
		return append(serve, "--cluster", "prod", "--join", strings.Join(seeds, ","))
	case p.way == "etcd":
		return []string{
			"etcd", "--name", m.name, "--data-dir", m.dataDir(), "--initial-cluster", strings.Join(urls, ","),
			"--listen-client-urls", "http://" + m.clients, "--advertise-client-urls", "http://" + m.clients,
			"--listen-peer-urls", "http://" + m.peers, "--initial-advertise-peer-urls", "http://" + m.peers,
		}
	case m == p.machines[0]:
		return m.initArgs()
	}
	return m.joinArgs(p.token)
}

// at completes the arguments of a command that connects to m.
func (p *printedSteps) at(m *siteMachine, args ...string) []string {
	if p.way == "init" {
		args = append(args, "--profile", p.machines[0].home)
	}
	return append(args, "--endpoints", m.clients)
}

// form starts the cluster, writes a key and a backup, and saves the data of the killed members.
func (p *printedSteps) form() {
	p.machines = []*siteMachine{p.machine("n1"), p.machine("n2"), p.machine("n3")}
	first := p.machines[0]
	p.run(0, "", "", "secret", "secret")
	first.start(p.settings(first))
	if p.way == "init" {
		p.token = first.await("Started n1").root(0, "", "cluster", "invite", "--machines", "2")
	}
	for _, m := range p.machines[1:] {
		m.start(p.settings(m))
	}
	p.until("3 of 3 voters, survives 1", p.at(first, "cluster", "status")...)
	p.run(0, "", "", p.at(first, "put", "k", "kept")...)
	p.run(0, "", "", p.at(first, "backup", "create", "k.backup")...)
	for _, m := range p.machines[1:] {
		if p.way == "init" {
			m.await("joined prod")
		}
	}
	p.killAll()
	for _, m := range p.machines {
		p.check(os.Rename(m.dataDir(), m.home+".old"))
	}
}

func (p *printedSteps) killAll() {
	for _, m := range p.machines {
		m.process.Kill()
	}
}

func (p *printedSteps) putBackData(m *siteMachine) {
	p.check(os.CopyFS(m.dataDir(), os.DirFS(m.home+".old")))
}

// recoverFirst recovers the first member, and returns the start command that the output asks for.
func (p *printedSteps) recoverFirst() []string {
	first := p.machines[0]
	p.putBackData(first)
	p.run(0, "Start it as before, with the same settings", "", "cluster", "recover", first.dataDir(), "--yes")
	return p.settings(first)
}

// restoreFirst is like recoverFirst, for a restore.
func (p *printedSteps) restoreFirst() []string {
	first := p.machines[0]
	p.restores++
	if p.way == "init" {
		file := filepath.Join(p.dir, strings.Repeat("k", p.restores)+".copy") // the setup restores each file only once
		p.check(os.Link(filepath.Join(p.dir, "k.backup"), file))
		return first.initArgs("--restore", file)
	}
	out, err := p.command(p.Context(), "backup", "restore", "k.backup",
		"--data-dir", first.dataDir(), "--name", first.name, "--peers", first.name+"="+first.peers).CombinedOutput()
	flags := regexp.MustCompile(`with the settings of the old cluster.* and with: (.*)`).FindSubmatch(out)
	if err != nil || flags == nil {
		p.Fatalf("the restore has returned %v and printed:\n%s", err, out)
	}
	args := p.settings(first)
	for flag := range slices.Chunk(strings.Fields(string(flags[1])), 2) {
		args[slices.Index(args, flag[0])+1] = strings.Trim(flag[1], "'")
	}
	return args
}

func (p *printedSteps) startFirst(prepare func() []string) {
	p.killAll()
	for _, m := range p.machines {
		p.check(os.RemoveAll(m.dataDir()))
	}
	first := p.machines[0]
	first.start(prepare())
	p.until("^kept", p.at(first, "get", "k")...)
}

func (p *printedSteps) returnWithData() {
	first := p.machines[0]
	for _, m := range p.machines[1:] {
		p.putBackData(m)
		m.start(p.settings(m))
	}
	if p.way == "etcd" { // it promises no detection, but its first member must keep running
		if p.restores == 0 {
			p.machines[1].await("was removed")
		} else {
			p.until("^kept", p.at(p.machines[1], "get", "k")...)
		}
		p.run(0, "^kept", "", p.at(first, "get", "k")...)
		return
	}
	p.until("writes are rejected", p.at(first, "put", "other", "1")...)
}

func (p *printedSteps) returnEmpty() {
	first, others := p.machines[0], p.machines[1:]
	if p.way == "etcd" { // an operator adds one member at a time
		others = others[:1]
		p.run(0, "", "", p.at(first, "cluster", "add", others[0].peers)...)
	}
	for _, m := range others {
		args := p.settings(m)
		if p.way == "peers" {
			args = append(args, "--join-only")
		}
		m.start(args)
	}
	for _, m := range others {
		p.until("^kept", p.at(m, "get", "k")...)
	}
	p.run(0, "", "", p.at(first, "put", "other", "2")...)
}
