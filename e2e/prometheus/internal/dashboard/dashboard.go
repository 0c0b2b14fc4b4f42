// Package dashboard makes the Grafana dashboard of seda from a table of panels.
package dashboard

import (
	"encoding/json"
	"fmt"
)

type row struct {
	title  string
	panels []panel
}

type panel struct {
	title, help, unit string
	targets           []target
}

type target struct{ expr, legend string }

// Expression is what one line of a panel asks Prometheus.
type Expression struct{ Panel, Query, Legend string }

// Expressions returns all of them, with Grafana's variables as they are.
func Expressions() (out []Expression) {
	for _, r := range rows {
		for _, p := range r.panels {
			for _, t := range p.targets {
				out = append(out, Expression{p.title, t.expr, t.legend})
			}
		}
	}
	return out
}

type object map[string]any

const (
	columns = 24 // of Grafana's grid
	height  = 8
)

// JSON returns the dashboard in the form in which Grafana imports it.
func JSON() ([]byte, error) {
	source := object{"type": "prometheus", "uid": "${source}"}
	var panels []object
	y := 0
	place := func(x, w, h int) object { return object{"x": x, "y": y, "w": w, "h": h} }
	for _, r := range rows {
		panels = append(panels, object{"id": len(panels) + 1, "type": "row", "title": r.title, "collapsed": false, "gridPos": place(0, columns, 1), "panels": []object{}})
		y++
		for i, p := range r.panels {
			panels = append(panels, p.json(len(panels)+1, source, place(i%2*columns/2, columns/2, height)))
			if i%2 == 1 || i == len(r.panels)-1 {
				y += height
			}
		}
	}
	text, err := json.MarshalIndent(object{
		"uid": "seda", "title": "seda", "tags": []string{"seda"}, "schemaVersion": 39, "version": 1, "editable": true,
		"description": "Stages of seda buses: what users feel, how full it is, and why.",
		"refresh":     "10s", "time": object{"from": "now-1h", "to": "now"}, "timezone": "browser", "graphTooltip": 1,
		"templating": object{"list": []object{
			{"name": "source", "label": "Data source", "type": "datasource", "query": "prometheus"},
			variable("bus", "Bus", "label_values(seda_bus_running, bus)", source),
			variable("stage", "Stage", `label_values(seda_stage_depth{bus=~"$bus"}, stage)`, source),
		}},
		"panels": panels,
	}, "", "  ")
	if err != nil {
		return nil, fmt.Errorf("dashboard: %w", err)
	}
	return append(text, '\n'), nil
}

func variable(name, label, query string, source object) object {
	return object{
		"name": name, "label": label, "type": "query", "datasource": source, "query": object{"query": query, "refId": name},
		"refresh": 2, "includeAll": true, "multi": true, "allValue": ".*", "sort": 1,
		"current": object{"text": "All", "value": "$__all"},
	}
}

func (p *panel) json(id int, source, place object) object {
	targets := make([]object, len(p.targets))
	for i, t := range p.targets {
		targets[i] = object{"refId": string(rune('A' + i)), "datasource": source, "expr": t.expr, "legendFormat": t.legend}
	}
	return object{
		"id": id, "type": "timeseries", "title": p.title, "description": p.help, "datasource": source, "gridPos": place, "targets": targets,
		"fieldConfig": object{"defaults": object{"unit": p.unit, "min": 0, "custom": object{"fillOpacity": 8, "showPoints": "never"}}, "overrides": []object{}},
		"options":     object{"legend": object{"displayMode": "list", "placement": "bottom"}, "tooltip": object{"mode": "multi", "sort": "desc"}},
	}
}
