package main

import (
	"encoding/json"
	"fmt"
	"strings"
)

// row is a row of panels in the dashboard.
type row struct {
	title  string
	panels []panel
}

// panel is a graph in the dashboard.
type panel struct {
	title, description, unit string
	series                   []series
}

// series is a Prometheus query with its legend. In the query, $S stands for the label selector of
// the members that the dashboard shows. $L is the same selector without braces.
type series struct{ expr, legend string }

// query returns the expression with the selector.
func (s series) query() string {
	const selected = `job=~"$job",instance=~"$instance"`
	return strings.NewReplacer("$S", "{"+selected+"}", "$L", selected).Replace(s.expr)
}

// p99 returns the query for the 99th percentile of a histogram, grouped by labels.
func p99(name, by string) string { return quantile(0.99, name, by) }

// quantile returns the query for a quantile of a classic or native histogram, grouped by labels.
func quantile(q float64, name, by string) string {
	return fmt.Sprintf("histogram_quantile(%v, %s) or histogram_quantile(%[1]v, %[3]s)", q, rate(name+"_bucket", "le, "+by), rate(name, by))
}

// rate returns the query for the rate per second of a counter, grouped by labels.
func rate(name, by string) string {
	return fmt.Sprintf(`sum by (%s) (rate(%s$S[$__rate_interval]))`, by, name)
}

// dashboardJSON returns the dashboard in Grafana's format, schema version 39 (Grafana 11).
func dashboardJSON() ([]byte, error) {
	type object = map[string]any
	const columns, height, width = 3, 8, 8 // Grafana's grid has 24 columns
	source := object{"type": "prometheus", "uid": "${datasource}"}
	var panels []object
	id, y := 0, 0
	for _, r := range dashboard {
		id++
		panels = append(panels, object{
			"id": id, "type": "row", "title": r.title, "collapsed": false, "panels": []any{},
			"gridPos": object{"h": 1, "w": 24, "x": 0, "y": y},
		})
		y++
		for i, p := range r.panels {
			id++
			var targets []object
			for k, s := range p.series {
				targets = append(targets, object{"refId": string(rune('A' + k)), "datasource": source, "expr": s.query(), "legendFormat": s.legend})
			}
			panels = append(panels, object{
				"id": id, "type": "timeseries", "title": p.title, "description": p.description, "datasource": source, "targets": targets,
				"gridPos": object{"h": height, "w": width, "x": i % columns * width, "y": y + i/columns*height},
				"fieldConfig": object{
					"defaults":  object{"unit": p.unit, "min": 0, "custom": object{"fillOpacity": 8, "showPoints": "never"}},
					"overrides": []any{},
				},
				"options": object{
					"legend":  object{"displayMode": "list", "placement": "bottom"},
					"tooltip": object{"mode": "multi", "sort": "desc"},
				},
			})
		}
		y += (len(r.panels) + columns - 1) / columns * height
	}
	// Without an allValue, "All" means the listed values. A pattern would also select the process
	// metrics of other programs.
	variable := func(name, query string) object {
		return object{
			"name": name, "type": "query", "datasource": source, "query": query, "refresh": 2, "multi": true,
			"includeAll": true, "current": object{"text": "All", "value": "$__all"}, "sort": 1,
		}
	}
	return json.MarshalIndent(object{
		"title": "Concord", "uid": "concord", "tags": []string{"concord"}, "schemaVersion": 39, "version": 1,
		"editable": true, "refresh": "10s", "time": object{"from": "now-1h", "to": "now"}, "timezone": "browser",
		"panels": panels, "annotations": object{"list": []any{}},
		"templating": object{"list": []object{
			{"name": "datasource", "type": "datasource", "query": "prometheus", "current": object{}},
			variable("job", "label_values(concord_info, job)"), variable("instance", `label_values(concord_info{job=~"$job"}, instance)`),
		}},
	}, "", "  ")
}
