//go:build netns

package kubernetes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// manual runs the commands of a block in the manual, and returns the output of the last command.
// start is the beginning of the first line of the block, or of the whole block if several first lines are equal.
func (k *kube) manual(start string) (out string) {
	k.t.Helper()
	for _, line := range k.block(start) {
		out = k.run(line)
	}
	return out
}

// block returns the lines of the block in the manual that begins with start.
func (k *kube) block(start string) []string {
	k.t.Helper()
	pages := readFile(k.t, "docs/guides/kubernetes.md") + readFile(k.t, "docs/reference/kubernetes.md")
	_, rest, found := strings.Cut(pages, "```sh\n"+start)
	if !found {
		k.t.Fatalf("no block in the manual begins with %q", start)
	}
	block, _, _ := strings.Cut(start+rest, "\n```")
	return strings.Split(block, "\n")
}

// run runs a command of concord, or simulates a command of kubectl or helm. The command must succeed.
func (k *kube) run(line string) (out string) {
	k.t.Helper()
	start := time.Now()
	words := strings.Fields(strings.ReplaceAll(line, "'", ""))
	var err error
	switch command := words[0] + " " + words[1]; {
	case words[0] == "concord":
		cmd := exec.Command(*program, words[1:]...)
		cmd.Dir = k.dir
		out, err = output(cmd)
	case command == "kubectl exec":
		out, err = k.execWithFiles(words[2:])
	case strings.HasPrefix(line, "kubectl patch pvc "):
		k.patchClaims(words[3:len(words)-2], words[len(words)-1])
	case line == "kubectl delete statefulset "+k.release.name+" --cascade=orphan":
		k.orphaned = true
	case strings.HasPrefix(line, "kubectl create secret generic "):
		k.createSecret(words[4], words[5:])
	case strings.HasPrefix(line, "kubectl apply -f "):
		k.apply(readFile(k.t, words[3]))
	case strings.HasPrefix(line, "kubectl rollout status ") && words[3] == "statefulset/"+k.set.Name:
		k.waitReady()
	case strings.HasPrefix(line, "kubectl delete pvc "):
		for _, name := range words[3:] {
			if pod := strings.TrimPrefix(name, "data-"); k.pods[pod] != nil {
				k.t.Fatalf("Kubernetes would not delete %s while the pod %s exists", name, pod)
			}
			delete(k.claims, name)
			must(k.t, os.Rename(k.claimDir(name), k.claimDir(fmt.Sprint("deleted-", k.created, name))))
		}
	case (command == "helm install" || command == "helm upgrade" && words[2] == k.release.name) && words[3] == chartDir:
		k.release.name = words[2]
		must(k.t, k.release.configure(words[4:]...))
		manifests, err := k.release.render()
		must(k.t, err)
		k.apply(join(manifests))
		k.release.installed = []*corev1.Service{k.clients, k.headless}
	default:
		k.t.Fatalf("the simulation does not know the command: %s", line)
	}
	must(k.t, err)
	k.t.Logf("%4.1fs $ %s", time.Since(start).Seconds(), line)
	return out
}

func (k *kube) createSecret(name string, flags []string) {
	k.secrets[name] = map[string][]byte{}
	for _, flag := range flags {
		key, path, hasKey := strings.Cut(strings.TrimPrefix(flag, "--from-file="), "=")
		if !hasKey {
			key, path = filepath.Base(key), key
		}
		data, err := os.ReadFile(filepath.Join(k.dir, path))
		must(k.t, err)
		k.secrets[name][key] = data
	}
}

// patchClaims applies the size in a JSON patch to volume claims. The directories of the claims have no size limit.
func (k *kube) patchClaims(names []string, patch string) {
	var claim corev1.PersistentVolumeClaim
	must(k.t, json.Unmarshal([]byte(patch), &claim))
	for _, name := range names {
		size, exists := k.claims[name]
		if !exists || claim.Spec.Resources.Requests.Storage().Cmp(size) < 0 {
			k.t.Fatalf("the claim %s does not exist, or is larger than the size in %s", name, patch)
		}
		k.claims[name] = *claim.Spec.Resources.Requests.Storage()
	}
}

// execWithFiles runs 'kubectl exec' with the words "[-i] POD -- COMMAND... [< FILE | > FILE]".
func (k *kube) execWithFiles(words []string) (string, error) {
	interactive := words[0] == "-i"
	if interactive {
		words = words[1:]
	}
	p, end := k.pods[words[0]], len(words)-2
	file := filepath.Join(k.dir, words[end+1])
	switch {
	case words[end] == ">":
		out, err := k.exec(p.name, words[2:end]...)
		return "", errors.Join(err, os.WriteFile(file, []byte(out), 0o600))
	case words[end] == "<" && interactive:
		return p.execWithInput(file, words[2:end])
	}
	return k.exec(p.name, words[2:]...)
}

// execWithInput runs a command whose standard input is a pipe. As with runc, the pipe belongs to the user of the container.
func (p *pod) execWithInput(file string, words []string) (string, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}
	r, w, err := os.Pipe()
	if err != nil {
		return "", err
	}
	var writer sync.WaitGroup
	defer writer.Wait()
	defer r.Close()
	writer.Go(func() {
		_, _ = w.Write(data) // the command reports incomplete input
		w.Close()
	})
	if err := r.Chown(int(*p.template.Spec.SecurityContext.RunAsUser), -1); err != nil {
		return "", err
	}
	cmd := p.command(words...)
	cmd.Stdin = r
	return output(cmd)
}

// exec runs a command in a pod.
func (k *kube) exec(pod string, words ...string) (string, error) {
	return output(k.pods[pod].command(words...))
}

func output(cmd *exec.Cmd) (string, error) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%v: %w\n%s%s", cmd.Args[max(0, len(cmd.Args)-4):], err, out, &stderr)
	}
	return string(out), err
}

// waitHealthy waits until the cluster consists of the given number of healthy voters, and returns their IDs.
func (k *kube) waitHealthy(voters int) (ids string) {
	k.t.Helper()
	start := time.Now()
	for i := range voters {
		k.waitReady(k.podName(i))
	}
	k.until(func(context.Context) error {
		status, err := k.exec(k.podName(0), "concord", "cluster", "status", "--upgrade")
		if err != nil {
			return err
		}
		if !strings.HasPrefix(status, fmt.Sprintf("%d of %[1]d voters", voters)) || !strings.Contains(status, "the next member can be replaced now") {
			return fmt.Errorf("want %d healthy voters, got the status:\n%s", voters, status)
		}
		ids, err = k.exec(k.podName(0), "concord", "cluster", "members", "-o", "value")
		if err == nil && len(strings.Fields(ids)) != voters {
			err = fmt.Errorf("want %d members, got the status:\n%s", voters, status)
		}
		return err
	})
	k.t.Logf("%4.1fs until %d voters were healthy", time.Since(start).Seconds(), voters)
	return ids
}
