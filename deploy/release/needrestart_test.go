package main

import (
	"os/exec"
	"path/filepath"
	"testing"
)

// checkNeedrestart reads the settings for needrestart among the files of a package as that program does.
func checkNeedrestart(t *testing.T, files string) {
	needs(t, "perl")
	const exempt = `my %nrconf = (override_rc => {});
		open(my $file, '<', shift) or die $!;
		eval do { local $/; <$file> };
		die $@ if $@;
		for my $unit (@ARGV) {
			print "$unit " if grep { $unit =~ /$_/ && !$nrconf{override_rc}{$_} } keys %{$nrconf{override_rc}};
		}`
	const want = "attune.service attune@n1.service attune-proxy.service attune-proxy@shop.service "
	settings := filepath.Join(files, "etc/needrestart/conf.d/attune.conf")
	out, err := exec.Command("perl", "-e", exempt, settings, "attune.service", "attune@n1.service", "attune-proxy.service", "attune-proxy@shop.service", "attuned.service").CombinedOutput()
	if string(out) != want || err != nil {
		t.Errorf("needrestart spares %q (%v), want %q", out, err, want)
	}
}
