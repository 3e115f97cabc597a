class Homing < Formula
  desc "Permanent network addresses for AI agents"
  homepage "@HOMEPAGE@"
  version "@VERSION@"
  license "Apache-2.0"

  on_macos do
    on_arm do
      url "@URL@/homing-@VERSION@-aarch64-apple-darwin.tar.gz"
      sha256 "@aarch64-apple-darwin@"
    end
    on_intel do
      url "@URL@/homing-@VERSION@-x86_64-apple-darwin.tar.gz"
      sha256 "@x86_64-apple-darwin@"
    end
  end

  on_linux do
    on_arm do
      url "@URL@/homing-@VERSION@-aarch64-unknown-linux-musl.tar.gz"
      sha256 "@aarch64-unknown-linux-musl@"
    end
    on_intel do
      url "@URL@/homing-@VERSION@-x86_64-unknown-linux-musl.tar.gz"
      sha256 "@x86_64-unknown-linux-musl@"
    end
  end

  def install
    bin.install "homing"
    man1.install Dir["share/man/man1/*.1"]
    bash_completion.install "share/bash-completion/completions/homing"
    fish_completion.install "share/fish/vendor_completions.d/homing.fish"
    zsh_completion.install "share/zsh/vendor-completions/_homing"
    doc.install "THIRD-PARTY-NOTICES", "homing.cdx.json"
  end

  test do
    system bin/"homing", "--home", testpath/"agent", "key", "init"
    assert_path_exists testpath/"agent/identity.json"
  end
end
