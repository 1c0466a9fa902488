package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
)

const (
	zooKeeperJar = "/usr/share/java/zookeeper.jar"
	jvmWarmUp    = 40 * time.Second // lets the JVMs compile their code
)

//go:embed Puts.java
var putsSource []byte

// compareWithZooKeeper compares the put rates of Concord and ZooKeeper. It runs as many concurrent
// writers as there are members.
func (s *settings) compareWithZooKeeper(ctx context.Context, concord *servers) error {
	zooKeeper, err := cluster.New(cluster.Config{Program: "java", Dir: s.dir, Size: len(concord.Members)})
	if err != nil {
		return err
	}
	defer zooKeeper.Close()
	config := "tickTime=2000\ninitLimit=10\nsyncLimit=5\nadmin.enableServer=false\n"
	for i, m := range zooKeeper.Members {
		electionAddr, release, err := loopback.Reserve()
		if err != nil {
			return err
		}
		defer release()
		_, electionPort, _ := strings.Cut(electionAddr, ":")
		config += fmt.Sprintf("server.%d=%s:%s;%s\n", i+1, m.PeerAddr, electionPort, m.ClientAddr)
	}
	if err := startZooKeeper(ctx, zooKeeper, config); err != nil {
		return err
	}
	java, err := startJavaClient(s.dir, zooKeeper.Endpoints())
	if err != nil {
		return err
	}
	defer java.Kill()
	if _, err := java.putRate(jvmWarmUp); err != nil {
		return err
	}
	var ownRates, otherRates []float64
	for range s.rounds {
		other, err := java.putRate(s.duration)
		if err != nil {
			return err
		}
		own, err := s.benchCommand("put", len(concord.Members))(ctx, concord)
		if err != nil {
			return err
		}
		ownRates = append(ownRates, own.rate)
		otherRates = append(otherRates, other)
	}
	fmt.Println("| measurement | Concord | ZooKeeper | ratio |\n|---|---|---|---|")
	fmt.Println(compareLine("puts per second", [][]float64{ownRates, otherRates}))
	return nil
}

// startZooKeeper starts the members with a common configuration, and waits until each is a leader
// or a follower.
func startZooKeeper(ctx context.Context, c *cluster.Cluster, config string) error {
	for i, m := range c.Members {
		configFile := m.DataDir + ".cfg"
		err := errors.Join(
			os.Mkdir(m.DataDir, 0o700),
			os.WriteFile(filepath.Join(m.DataDir, "myid"), fmt.Append(nil, i+1), 0o600),
			os.WriteFile(configFile, []byte(config+"dataDir="+m.DataDir), 0o600),
		)
		if err != nil {
			return err
		}
		m.Args = []string{"-cp", zooKeeperJar, "org.apache.zookeeper.server.quorum.QuorumPeerMain", configFile}
	}
	if err := c.Launch(); err != nil {
		return err
	}
	for _, m := range c.Members {
		if err := cluster.Retry(ctx, time.Minute, func(ctx context.Context) error { return checkRole(ctx, m) }); err != nil {
			return fmt.Errorf("start ZooKeeper: %w\n%s", err, m.Output())
		}
	}
	return nil
}

// checkRole returns an error unless a member of ZooKeeper is a leader or a follower.
func checkRole(ctx context.Context, m *cluster.Member) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", m.ClientAddr)
	if err != nil {
		return err
	}
	defer conn.Close()
	deadline, _ := ctx.Deadline()
	if err := conn.SetDeadline(deadline); err != nil {
		return err
	}
	if _, err := io.WriteString(conn, "srvr"); err != nil {
		return err
	}
	status, err := io.ReadAll(conn)
	if err == nil && !strings.Contains(string(status), "Mode:") {
		return fmt.Errorf("%s has no role: %s", m.Name, status)
	}
	return err
}

// javaClient is the process that runs Puts.java.
type javaClient struct {
	*cluster.Process
	durations io.Writer
	rates     io.Reader
}

func startJavaClient(dir string, endpoints []string) (_ *javaClient, err error) {
	source := filepath.Join(dir, "Puts.java")
	if err := os.WriteFile(source, putsSource, 0o600); err != nil {
		return nil, err
	}
	if _, err := cluster.Run("javac", "-cp", zooKeeperJar, "-Xlint:all,-path,-classfile", "-Werror", source); err != nil {
		return nil, err
	}
	cmd := exec.Command("java", append([]string{"-cp", zooKeeperJar + ":" + dir, "Puts"}, endpoints...)...)
	cmd.Stderr = os.Stderr
	c := new(javaClient)
	if c.durations, err = cmd.StdinPipe(); err != nil {
		return nil, err
	}
	if c.rates, err = cmd.StdoutPipe(); err != nil {
		return nil, err
	}
	c.Process, err = cluster.Start(cmd, "")
	return c, err
}

// putRate writes for the duration d, and returns the number of puts per second.
func (c *javaClient) putRate(d time.Duration) (rate float64, err error) {
	if _, err := fmt.Fprintln(c.durations, d.Milliseconds()); err != nil {
		return 0, fmt.Errorf("send the duration to ZooKeeper's client: %w", err)
	}
	if _, err := fmt.Fscanln(c.rates, &rate); err != nil {
		return 0, fmt.Errorf("read the rate of ZooKeeper's client: %w", err)
	}
	return rate, nil
}
