package main

import (
	"bytes"
	_ "embed"
	"fmt"
	"os"
	"runtime"
	"text/template"
)

//go:embed chart.svg.tmpl
var chartTemplate string

// Sizes in pixels. The template has room for two by two panels of six rows.
const (
	panelWidth  = 435
	panelHeight = 232
	rowHeight   = 32
	longestBar  = 170
)

func writeChart(path string, panels []panel) error {
	t := template.Must(template.New("chart").Funcs(template.FuncMap{
		"panelAt":   func(i int) string { return fmt.Sprint(i%2*panelWidth, i/2*panelHeight) },
		"rowAt":     func(i int) int { return i * rowHeight },
		"thousands": func(rate float64) string { return fmt.Sprintf("%.1f", rate/1000) },
		"width":     barWidth,
	}).Parse(chartTemplate))
	var chart bytes.Buffer
	data := map[string]any{"Panels": panels, "Conditions": conditions(), "Cores": runtime.NumCPU()}
	if err := t.Execute(&chart, data); err != nil {
		return fmt.Errorf("draw the chart: %w", err)
	}
	return os.WriteFile(path, chart.Bytes(), 0o644)
}

func barWidth(p panel, rate float64) int {
	highest := rate
	for _, r := range p.Rows {
		highest = max(highest, r.PerSecond)
	}
	return max(1, int(longestBar*rate/highest))
}
