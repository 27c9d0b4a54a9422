// Package kubernetes renders the Helm chart for the operator, so that both create the same objects.
//
// Package rollout changes a running cluster one safe step at a time. Package operator calls it for
// each resource Attune, and the hooks of the chart call it for each helm upgrade.
package kubernetes

import (
	"embed"
	"errors"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/common/util"
	"helm.sh/helm/v4/pkg/chart/loader/archive"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	"helm.sh/helm/v4/pkg/engine"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/yaml"
)

//go:embed chart/*.yaml chart/templates/*.yaml chart/templates/*.tpl
var chartFiles embed.FS

// Render returns the objects of the chart without its hooks. They are in the order of their files'
// names, so the StatefulSet follows what its pods need.
func Render(namespace, name string, values map[string]any) ([]*unstructured.Unstructured, error) {
	var files []*archive.BufferedFile
	err := fs.WalkDir(chartFiles, "chart", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || strings.HasPrefix(d.Name(), "job-") {
			return err
		}
		raw, err := chartFiles.ReadFile(path)
		files = append(files, &archive.BufferedFile{Name: strings.TrimPrefix(path, "chart/"), Data: raw})
		return err
	})
	if err != nil {
		return nil, err
	}
	chart, err := loader.LoadFiles(files)
	if err != nil {
		return nil, err
	}
	scope, err := util.ToRenderValues(chart, values, common.ReleaseOptions{Name: name, Namespace: namespace}, nil)
	if err != nil {
		return nil, err
	}
	texts, err := engine.Render(chart, scope)
	if err != nil {
		return nil, err
	}
	var all strings.Builder
	for _, file := range slices.Sorted(maps.Keys(texts)) {
		all.WriteString("\n---\n" + texts[file])
	}
	return Parse(namespace, all.String())
}

// Parse returns the objects of a YAML manifest, placed in a namespace.
func Parse(namespace, manifest string) (objects []*unstructured.Unstructured, err error) {
	for in := yaml.NewYAMLToJSONDecoder(strings.NewReader(manifest)); ; {
		var o *unstructured.Unstructured
		if err := in.Decode(&o); errors.Is(err, io.EOF) {
			return objects, nil
		} else if err != nil {
			return nil, err
		}
		if o != nil {
			o.SetNamespace(namespace)
			objects = append(objects, o)
		}
	}
}
