package main

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// image returns an image for docker load: the last stage of the Dockerfile, with a program that
// is built already. docker build would put the current time into the image, and need an
// emulator for other processors.
func (r *release) image(arch string, program []byte) ([]byte, error) {
	raw, err := os.ReadFile("Dockerfile")
	if err != nil {
		return nil, err
	}
	config, err := imageConfig(string(raw))
	if err != nil {
		return nil, fmt.Errorf("the Dockerfile: %w", err)
	}
	certs, err := os.ReadFile(r.certs)
	if err != nil {
		return nil, fmt.Errorf("read CA certificates: %w", err)
	}
	terms, err := os.ReadFile(filepath.Join(r.stage, "shared", "COPYRIGHT"))
	if err != nil {
		return nil, err
	}
	files := []file{
		{"attune", program, 0o755, 0},
		{"data/", nil, 0o755, 65532},
		{"etc/ssl/certs/ca-certificates.crt", certs, 0o644, 0},
		{"usr/share/doc/attune/copyright", terms, 0o644, 0},
	}
	if r.operator {
		more, err := r.operatorFiles(arch)
		if err != nil {
			return nil, err
		}
		files = append(files, more...)
	}
	layer := tarOf(files, r.made)
	described, err := json.Marshal(map[string]any{
		"architecture": arch, "os": "linux", "created": r.made.Format(time.RFC3339), "config": config,
		"rootfs":  map[string]any{"type": "layers", "diff_ids": []string{fmt.Sprintf("sha256:%x", sha256.Sum256(layer))}},
		"history": []any{map[string]any{"created": r.made.Format(time.RFC3339), "created_by": "make release"}},
	})
	if err != nil {
		return nil, err
	}
	name := fmt.Sprintf("%x.json", sha256.Sum256(described))
	manifest, err := json.Marshal([]any{map[string]any{"Config": name, "RepoTags": []string{"attune:" + r.plain(), "attune:latest"}, "Layers": []string{"layer.tar"}}})
	if err != nil {
		return nil, err
	}
	return tarball([]file{{name, described, 0o644, 0}, {"layer.tar", layer, 0o644, 0}, {"manifest.json", manifest, 0o644, 0}}, r.made), nil
}

// operatorFiles returns the Kubernetes operator, with the licenses and the list of its libraries.
func (r *release) operatorFiles(arch string) ([]file, error) {
	binary := filepath.Join(r.stage, "operator_"+arch)
	if _, err := output([]string{"GOOS=linux", "GOARCH=" + arch}, "make", "-s", "operator", "OPERATOR_BINARY="+binary); err != nil {
		return nil, err
	}
	program, err := os.ReadFile(binary)
	if err != nil {
		return nil, err
	}
	inside, err := librariesOf("deploy/kubernetes", "./attune-operator", []string{"linux/" + arch})
	if err != nil {
		return nil, err
	}
	notices, err := inside.notices()
	if err != nil {
		return nil, err
	}
	bom, err := inside.bom(r)
	return []file{
		{"attune-operator", program, 0o755, 0},
		{"usr/share/doc/attune/operator.copyright", notices, 0o644, 0},
		{"usr/share/doc/attune/operator.cdx.json", bom, 0o644, 0},
	}, err
}

// imageConfig parses the last stage of a Dockerfile. An unknown instruction is an error, and so
// is one that copies files which image does not have.
func imageConfig(dockerfile string) (map[string]any, error) {
	_, stage, ok := strings.Cut(dockerfile, "FROM scratch\n")
	if !ok {
		return nil, fmt.Errorf("no last stage FROM scratch")
	}
	ports, copied := make(map[string]any), 0
	config := map[string]any{"ExposedPorts": ports}
	for line := range strings.Lines(stage) {
		word, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		var err error
		switch word {
		case "", "#":
		case "COPY":
			copied++
		case "USER":
			config["User"] = rest
		case "ENV":
			config["Env"] = strings.Fields(rest)
		case "EXPOSE":
			for port := range strings.FieldsSeq(rest) {
				if !strings.Contains(port, "/") {
					port += "/tcp"
				}
				ports[port] = struct{}{}
			}
		case "ENTRYPOINT", "CMD":
			var command []string
			err = json.Unmarshal([]byte(rest), &command)
			config[map[string]string{"ENTRYPOINT": "Entrypoint", "CMD": "Cmd"}[word]] = command
		case "HEALTHCHECK":
			config["Healthcheck"], err = healthcheck(rest)
		default:
			err = fmt.Errorf("unknown instruction")
		}
		if err != nil {
			return nil, fmt.Errorf("%q: %w", line, err)
		}
	}
	if copied != 3 {
		return nil, fmt.Errorf("it has %d COPY instructions, but the released image consists of attune, data and CA certificates", copied)
	}
	return config, nil
}

func healthcheck(rest string) (map[string]any, error) {
	flags, command, _ := strings.Cut(rest, "CMD ")
	var test []string
	if err := json.Unmarshal([]byte(command), &test); err != nil {
		return nil, err
	}
	check := map[string]any{"Test": append([]string{"CMD"}, test...)}
	for flag := range strings.FieldsSeq(flags) {
		name, value, _ := strings.Cut(strings.TrimPrefix(flag, "--"), "=")
		switch name {
		case "interval", "timeout":
			d, err := time.ParseDuration(value)
			if err != nil {
				return nil, err
			}
			check[strings.ToUpper(name[:1])+name[1:]] = d.Nanoseconds()
		case "retries":
			check["Retries"] = json.Number(value)
		default:
			return nil, fmt.Errorf("unknown flag %s", flag)
		}
	}
	return check, nil
}
