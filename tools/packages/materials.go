package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/CycloneDX/cyclonedx-go"
)

// materialsName is the name of the software bill of materials (SBOM). Its format is CycloneDX.
const materialsName = "concord.cdx.json"

// consoleDir is the directory with the JavaScript libraries of the web console. It also contains a
// list of these libraries, and their licences.
const consoleDir = "internal/server/console/ui/lib/"

func consoleLibraries(list string) (all []cyclonedx.Component, err error) {
	text, err := os.ReadFile(list)
	if err != nil {
		return nil, err
	}
	var packages []struct{ Name, Version, License string }
	if err := json.Unmarshal(text, &packages); err != nil {
		return nil, fmt.Errorf("read %s: %w", list, err)
	}
	for _, p := range packages {
		url := "pkg:npm/" + strings.Replace(p.Name, "@", "%40", 1) + "@" + p.Version
		all = append(all, cyclonedx.Component{
			BOMRef: url, Type: cyclonedx.ComponentTypeLibrary, Name: p.Name, Version: p.Version, PackageURL: url,
			Licenses: &cyclonedx.Licenses{{License: &cyclonedx.License{ID: p.License}}},
		})
	}
	return all, nil
}

// writeMaterials writes the software bill of materials (SBOM). It lists the Go modules that are
// linked into the released programs, and the JavaScript libraries of the web console.
func (r *release) writeMaterials(path string) error {
	parts := map[string]cyclonedx.Component{}
	add := func(name, version string) {
		url := "pkg:golang/" + name + "@" + version
		parts[url] = cyclonedx.Component{BOMRef: url, Type: cyclonedx.ComponentTypeLibrary, Name: name, Version: version, PackageURL: url}
	}
	for _, p := range r.programs {
		add("stdlib", strings.TrimPrefix(p.info.GoVersion, "go"))
		for _, m := range p.info.Deps {
			if m.Replace != nil {
				m = m.Replace
			}
			add(m.Path, m.Version)
		}
	}
	all, err := consoleLibraries(consoleDir + "packages.json")
	if err != nil {
		return err
	}
	for _, c := range parts {
		all = append(all, c)
	}
	slices.SortFunc(all, func(a, b cyclonedx.Component) int { return cmp.Compare(a.BOMRef, b.BOMRef) })
	refs := make([]string, len(all))
	for i := range all {
		refs[i] = all[i].BOMRef
	}
	self := "pkg:golang/" + r.programs[0].info.Main.Path + "@" + r.programs[0].info.Main.Version
	bom := cyclonedx.NewBOM()
	bom.Metadata = &cyclonedx.Metadata{
		Timestamp: r.time.UTC().Format(time.RFC3339),
		Component: &cyclonedx.Component{
			BOMRef: self, Type: cyclonedx.ComponentTypeApplication, Name: "concord", Version: r.version, PackageURL: self,
			Licenses: &cyclonedx.Licenses{{License: &cyclonedx.License{ID: license}}},
		},
	}
	bom.Components = &all
	bom.Dependencies = &[]cyclonedx.Dependency{{Ref: self, Dependencies: &refs}}
	return createFile(path, func(f *os.File) error {
		return cyclonedx.NewBOMEncoder(f, cyclonedx.BOMFileFormatJSON).SetPretty(true).Encode(bom)
	})
}
