// Command docgen writes the Grafana dashboard, its tests, and the tables of metrics in the manual.
//
//	go generate ./internal/telemetry/...
package main

//go:generate go run .

import (
	"log"
	"os"
	"path/filepath"
)

// root is the path from this package to the root of the repository.
const root = "../../.."

const (
	manualFile     = "docs/reference/telemetry.md"
	dashboardFile  = "deploy/grafana/concord.json"
	queryTestsFile = "deploy/grafana/concord_test.yaml"
)

func main() {
	log.SetFlags(0)
	files, err := generate()
	if err != nil {
		log.Fatal(err)
	}
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(root, name), content, 0o644); err != nil {
			log.Fatal(err)
		}
	}
}

// generate returns the content of each generated file by its path in the repository.
func generate() (map[string][]byte, error) {
	page, err := os.ReadFile(filepath.Join(root, manualFile))
	if err != nil {
		return nil, err
	}
	if page, err = withTables(page); err != nil {
		return nil, err
	}
	board, err := dashboardJSON()
	if err != nil {
		return nil, err
	}
	return map[string][]byte{manualFile: page, dashboardFile: append(board, '\n'), queryTestsFile: queryTests()}, nil
}
