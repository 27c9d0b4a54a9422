// Command release makes the files of a release below dist: an archive for each platform, packages
// for Debian and Red Hat, container images, a Homebrew formula, an SBOM, and checksums of all.
// `make release` runs it. Everything in the files that could differ between two runs, such as times
// and owners, comes from the commit, so two runs on one commit give equal files.
package main

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/attunekv/attune/internal/report/version"
)

const targets = "linux/amd64,linux/arm64,darwin/amd64,darwin/arm64,windows/amd64,windows/arm64"

// release is the state shared by all steps.
type release struct {
	tag      string // as printed by attune --version: v1.2.3
	version  string // as in packages: 1.2.3
	made     time.Time
	stage    string // a temporary folder
	out      string
	nfpm     []string // the command that makes packages
	certs    string
	operator bool       // whether images have it
	formula  []archived // for macOS and Linux
}

// archived is an archive to which the Homebrew formula refers.
type archived struct{ os, arch, file, sum string }

func main() {
	r := &release{}
	flag.StringVar(&r.tag, "version", "dev", "version, as from git describe")
	flag.StringVar(&r.out, "out", "dist", "folder to write to; what it holds is removed")
	flag.StringVar(&r.certs, "certs", "/etc/ssl/certs/ca-certificates.crt", "CA certificates for the container images")
	flag.BoolVar(&r.operator, "operator", true, "put the Kubernetes operator into the container images")
	nfpm := flag.String("nfpm", "nfpm", "command that makes packages")
	which := flag.String("targets", targets, "platforms, comma-separated")
	flag.Parse()
	r.nfpm = strings.Fields(*nfpm)
	if err := r.run(strings.Split(*which, ",")); err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

func (r *release) run(targets []string) error {
	committed, err := output(nil, "git", "log", "-1", "--format=%ct")
	if err != nil {
		return err
	}
	seconds, err := strconv.ParseInt(strings.TrimSpace(committed), 10, 64)
	if err != nil {
		return err
	}
	r.made = time.Unix(seconds, 0).UTC()
	r.version = packageVersion(r.tag, r.made)
	r.tag = version.Of(r.tag)
	r.stage, err = os.MkdirTemp("", "attune-release-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(r.stage)
	if err := os.RemoveAll(r.out); err != nil {
		return err
	}
	if err := os.MkdirAll(r.out, 0o755); err != nil {
		return err
	}
	if err := r.shared(targets); err != nil {
		return err
	}
	for _, target := range targets {
		system, arch, ok := strings.Cut(target, "/")
		if !ok {
			return fmt.Errorf("want a platform such as linux/amd64, have %q", target)
		}
		fmt.Println("building", target)
		if err := r.target(system, arch); err != nil {
			return fmt.Errorf("%s: %w", target, err)
		}
	}
	if err := r.brew(); err != nil {
		return err
	}
	return r.checksums()
}

var (
	tagged = regexp.MustCompile(`^v(\d+\.\d+\.\d+)(?:-([a-z][0-9A-Za-z.]*))?(?:-(\d+)-g([0-9a-f]+))?(-dirty)?$`)
	letter = regexp.MustCompile(`[^0-9A-Za-z.]+`)
)

// packageVersion turns git's description of a commit into a version that dpkg and rpm sort in
// the order of the commits: v1.2.3-rc.1 is before v1.2.3, and commits after a tag are after it.
// Without a tag, the time of the commit follows the number in the source.
func packageVersion(tag string, made time.Time) string {
	m := tagged.FindStringSubmatch(tag)
	if m == nil {
		return version.Number + "+" + made.Format("20060102150405") + "." + letter.ReplaceAllString(tag, ".")
	}
	v := m[1]
	if m[2] != "" {
		v += "~" + m[2]
	}
	if m[3] != "" {
		v += "+" + m[3] + "." + m[4]
	}
	if m[5] != "" {
		v += "+dirty"
	}
	return v
}

// shared makes the files that are equal on all platforms.
func (r *release) shared(targets []string) error {
	inside, err := librariesOf(".", "./cmd/attune", targets)
	if err != nil {
		return err
	}
	notices, err := inside.notices()
	if err != nil {
		return err
	}
	bom, err := inside.bom(r)
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(r.out, r.name("cdx.json")), bom, 0o644); err != nil {
		return err
	}
	header, err := os.ReadFile("deploy/package/copyright")
	if err != nil {
		return err
	}
	config, err := os.ReadFile("config.ini")
	if err != nil {
		return err
	}
	proxyConfig, err := os.ReadFile("deploy/systemd/proxy.ini")
	if err != nil {
		return err
	}
	changes := fmt.Sprintf("attune (%s) unstable; urgency=medium\n\n  * https://github.com/attunekv/attune/releases/tag/%s\n\n -- %s  %s\n",
		r.version, r.tag, maintainer, r.made.Format(time.RFC1123Z))
	files := map[string][]byte{"COPYRIGHT": append(header, notices...), "config.ini": config, "proxy.ini": proxyConfig, "package/changelog.gz": compress([]byte(changes))}
	manual, _ := filepath.Glob("docs/*/*.md") // the pattern is valid
	for _, page := range append(manual, "docs/design.md", "README.md", "CHANGELOG.md") {
		files[filepath.ToSlash(page)], err = os.ReadFile(page)
		if err != nil {
			return err
		}
	}
	units, err := units()
	if err != nil {
		return err
	}
	for name, unit := range units {
		files["systemd/"+name] = []byte(unit)
	}

	// Files that attune generates, with a binary for this machine.
	self := filepath.Join(r.stage, runtime.GOOS+"_"+runtime.GOARCH, "attune") // where target finds it up to date
	if err := r.build(self, runtime.GOOS, runtime.GOARCH); err != nil {
		return err
	}
	for shell, file := range map[string]string{"bash": "attune.bash", "zsh": "_attune", "fish": "attune.fish"} {
		script, err := output(nil, self, "completion", shell)
		if err != nil {
			return err
		}
		files["completions/"+file] = []byte(script)
	}
	pages := filepath.Join(r.stage, "pages")
	dated := []string{"SOURCE_DATE_EPOCH=" + strconv.FormatInt(r.made.Unix(), 10)}
	if _, err := output(dated, self, "man", pages); err != nil {
		return err
	}
	list, err := os.ReadDir(pages)
	if err != nil {
		return err
	}
	for _, page := range list {
		raw, err := os.ReadFile(filepath.Join(pages, page.Name()))
		if err != nil {
			return err
		}
		files["man/"+page.Name()] = raw
		files["package/man/"+page.Name()+".gz"] = compress(raw)
	}
	for name, raw := range files {
		if err := r.write(filepath.Join("shared", name), raw, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// maintainer signs packages.
const maintainer = "attune maintainers <attunekv@users.noreply.github.com>"

// packagedUnit returns a systemd unit of deploy, with the path of the program in packages.
func packagedUnit(name string) (string, error) {
	raw, err := os.ReadFile("deploy/systemd/" + name)
	if err != nil {
		return "", err
	}
	_, unit, found := strings.Cut(string(raw), "[Unit]\n") // before it are instructions for a manual installation
	if !found {
		return "", fmt.Errorf("deploy/systemd/%s lacks the line [Unit]", name)
	}
	return "[Unit]\n" + strings.ReplaceAll(unit, "/usr/local/bin/", "/usr/bin/"), nil
}

// units returns the systemd units of packages, by their names: those in deploy, and templates that are made from these. With the
// templates, one machine runs several controllers or proxies, each with its own settings.
func units() (all map[string]string, err error) {
	all = make(map[string]string)
	for _, name := range []string{"attune.service", "attune-proxy.service", "attune-proxy.socket", "attune-proxy@.socket"} {
		all[name], err = packagedUnit(name)
		if err != nil {
			return nil, err
		}
	}
	for name, changes := range templateChanges {
		template := all[name+".service"]
		for _, change := range changes {
			if strings.Count(template, change[0]) != 1 {
				return nil, fmt.Errorf("deploy/systemd/%s.service must have %q once, as a template is made from it", name, change[0])
			}
			template = strings.Replace(template, change[0], change[1], 1)
		}
		all[name+"@.service"] = template
	}
	return all, nil
}

// templateChanges has the replacements that make NAME@.service of NAME.service.
var templateChanges = map[string][][2]string{
	"attune": {
		{"Description=attune controller", "Description=attune controller %i"},
		{"/etc/attune/config.ini", "/etc/attune/%i.ini"},
		{"StateDirectory=attune\n", "StateDirectory=attune/%i\n"},
		{"attune.log", "%i.log"},
		{"left; systemctl start attune", "%i/left; systemctl start attune@%i"},
	},
	// Only systemd can give the socket to the group of the application, which must not join the group that reads the passwords.
	"attune-proxy": {
		{"Description=attune proxy\n", "Description=attune proxy for the group %i\nRequires=attune-proxy@%i.socket\n"},
		{"/etc/attune/proxy.ini", "/etc/attune/proxy-%i.ini"},
		{"StateDirectory=attune-proxy\n", "StateDirectory=attune-proxy/%i\n"},
		{"# Unix sockets belong below /run/attune-proxy.\nRuntimeDirectory=attune-proxy\nRuntimeDirectoryPreserve=yes\n", ""},
		{"WantedBy=multi-user.target\n", "WantedBy=multi-user.target\nAlso=attune-proxy@%i.socket\n"},
	},
}

// build compiles the program as make build does.
func (r *release) build(file, system, arch string) error {
	_, err := output([]string{"GOOS=" + system, "GOARCH=" + arch}, "make", "-s", "--no-print-directory", "build", "VERSION="+r.tag, "BINARY="+file)
	return err
}

// target makes the files of one platform.
func (r *release) target(system, arch string) error {
	program := "attune"
	if system == "windows" {
		program += ".exe"
	}
	binary := filepath.Join(system+"_"+arch, program)
	if err := r.build(filepath.Join(r.stage, binary), system, arch); err != nil {
		return err
	}
	raw, err := os.ReadFile(filepath.Join(r.stage, binary))
	if err != nil {
		return err
	}
	folder := r.name(system + "_" + arch)
	files := []file{{folder + "/" + program, raw, 0o755, 0}}
	list, err := r.sharedFiles()
	if err != nil {
		return err
	}
	for _, f := range list {
		first, _, _ := strings.Cut(f.name, "/")
		needsLinux := first == "systemd" && system != "linux"
		needsUnix := (first == "man" || first == "completions") && system == "windows"
		if first == "package" || needsLinux || needsUnix {
			continue
		}
		f.name = folder + "/" + f.name
		files = append(files, f)
	}
	name, pack := folder+".tar.gz", func() []byte { return tarball(files, r.made) }
	if system == "windows" {
		name, pack = folder+".zip", func() []byte { return zipOf(files, r.made) }
	}
	archive := pack()
	if err := os.WriteFile(filepath.Join(r.out, name), archive, 0o644); err != nil {
		return err
	}
	if system != "windows" {
		r.formula = append(r.formula, archived{system, arch, name, fmt.Sprintf("%x", sha256.Sum256(archive))})
	}
	if system != "linux" {
		return nil
	}
	for _, format := range []string{"deb", "rpm"} {
		environ := []string{"SHARED=" + filepath.Join(r.stage, "shared"), "PROGRAM=" + filepath.Join(r.stage, binary), "ARCH=" + arch,
			"VERSION=" + r.version, "MAINTAINER=" + maintainer, "SOURCE_DATE_EPOCH=" + strconv.FormatInt(r.made.Unix(), 10)}
		command := append(slices.Clone(r.nfpm), "package", "--config", "deploy/package/nfpm.yaml", "--packager", format, "--target", r.out)
		if _, err := output(environ, command[0], command[1:]...); err != nil {
			return err
		}
	}
	image, err := r.image(arch, raw)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(r.out, folder+".image.tar.gz"), image, 0o644)
}

// plain returns the version without characters that are invalid in URLs and image tags.
func (r *release) plain() string { return strings.ReplaceAll(strings.TrimPrefix(r.tag, "v"), "+", "-") }

func (r *release) name(rest string) string { return "attune_" + r.plain() + "_" + rest }

// sharedFiles returns the files that shared has written, in order.
func (r *release) sharedFiles() (files []file, err error) {
	root := filepath.Join(r.stage, "shared")
	err = filepath.WalkDir(root, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		raw, err := os.ReadFile(path)
		name, _ := filepath.Rel(root, path) // path is below root
		files = append(files, file{filepath.ToSlash(name), raw, 0o644, 0})
		return err
	})
	return files, err
}

// write writes a file of the stage, with the time of the commit.
func (r *release) write(name string, raw []byte, mode os.FileMode) error {
	path := filepath.Join(r.stage, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(path, raw, mode); err != nil {
		return err
	}
	return os.Chtimes(path, r.made, r.made)
}

// brew writes the Homebrew formula: deploy/package/attune.rb with the archives of this release.
func (r *release) brew() error {
	raw, err := os.ReadFile("deploy/package/attune.rb")
	if err != nil {
		return err
	}
	var b strings.Builder
	names := map[string]string{"darwin": "macos", "linux": "linux", "amd64": "intel", "arm64": "arm"}
	slices.SortFunc(r.formula, func(a, b archived) int { return cmp.Or(cmp.Compare(a.os, b.os), cmp.Compare(a.arch, b.arch)) })
	for _, a := range r.formula {
		fmt.Fprintf(&b, "  on_%s do\n    on_%s do\n      url \"https://github.com/attunekv/attune/releases/download/%s/%s\"\n      sha256 \"%s\"\n    end\n  end\n",
			names[a.os], names[a.arch], r.tag, a.file, a.sum)
	}
	formula := strings.NewReplacer("  # archives\n", b.String(), "VERSION", r.plain()).Replace(string(raw))
	return os.WriteFile(filepath.Join(r.out, "attune.rb"), []byte(formula), 0o644)
}

// checksums writes the file that sha256sum --check reads.
func (r *release) checksums() error {
	list, err := os.ReadDir(r.out)
	if err != nil {
		return err
	}
	var sums bytes.Buffer
	for _, f := range list {
		raw, err := os.ReadFile(filepath.Join(r.out, f.Name()))
		if err != nil {
			return err
		}
		fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(raw), f.Name())
	}
	return os.WriteFile(filepath.Join(r.out, "checksums.txt"), sums.Bytes(), 0o644)
}

// output runs a command with additional variables and returns what it printed.
func output(environ []string, name string, args ...string) (string, error) {
	cmd := exec.Command(name, args...)
	cmd.Env = append(os.Environ(), environ...)
	var errs bytes.Buffer
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w\n%s%s", name, strings.Join(args, " "), err, out, &errs)
	}
	return string(out), nil
}
