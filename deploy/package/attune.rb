# `make release` writes this formula with the archives of the release.
class Attune < Formula
  desc "Replicated memcache server and proxy with tunable consistency"
  homepage "https://github.com/attunekv/attune"
  version "VERSION"
  license :cannot_represent # none has been chosen yet: all rights are reserved

  # archives

  def install
    bin.install "attune"
    man1.install Dir["man/*.1"]
    bash_completion.install "completions/attune.bash" => "attune"
    zsh_completion.install "completions/_attune"
    fish_completion.install "completions/attune.fish"
    (etc/"attune").install "config.ini"
    doc.install "COPYRIGHT"
  end

  service do
    run [opt_bin/"attune", "serve", "--config", etc/"attune/config.ini"]
    keep_alive successful_exit: false
    log_path var/"log/attune.log"
    error_log_path var/"log/attune.log"
  end

  test do
    assert_match version.to_s, shell_output("#{bin}/attune --version")
  end
end
