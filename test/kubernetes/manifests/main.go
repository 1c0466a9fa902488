// Command manifests writes the plain manifests in deploy/kubernetes. 'go generate' runs it in
// test/kubernetes.
package main

import (
	"log"
	"os"

	"github.com/concord-kv/concord/test/kubernetes"
)

func main() {
	files, err := kubernetes.Manifests()
	if err != nil {
		log.Fatal(err)
	}
	for path, text := range files {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			log.Fatal(err)
		}
	}
}
