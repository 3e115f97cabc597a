//! A private PostgreSQL cluster for tests.
//!
//! ```text
//! initdb in a new folder ─► server with its socket in that folder, no TCP
//! shell: postgres & ; wait for the end of its input ; stop the server by its pid ; remove the folder
//! ```
//! PostgreSQL refuses to run as root, so root uses the `postgres` user or a user namespace. Only
//! this process holds the input pipe, so the server is cleaned up however the tests end.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

use crate::{WAIT_LIMIT, within};

/// Installation directories outside `PATH`.
const FOLDERS: [&str; 2] = ["/usr/lib/postgresql", "/usr/local/pgsql"];

/// Returns the socket folder of this process's cluster, or a reason to skip. The first call starts it.
pub fn start_cluster(durable: bool) -> Result<PathBuf, String> {
    static STARTED: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    STARTED.get_or_init(|| start_as_anyone(durable)).clone()
}

fn start_as_anyone(durable: bool) -> Result<PathBuf, String> {
    let binaries = binaries().ok_or("no server binaries (package postgresql)")?;
    let folder = std::env::temp_dir().join(format!("homing-pg-{}", std::process::id()));
    let mut reasons = Vec::new();
    for who in Who::candidates() {
        match start(&binaries, &folder, &who, durable) {
            Ok(()) => return Ok(folder),
            Err(reason) => reasons.push(reason),
        }
        // Clean up after the failed attempt.
        let _ = std::fs::remove_dir_all(&folder);
    }
    Err(reasons.join("; "))
}

fn start(binaries: &Path, folder: &Path, who: &Who, durable: bool) -> Result<(), String> {
    private_folder(folder, who).map_err(|e| format!("{}: {e}", folder.display()))?;
    initialise(binaries, folder, who)?;
    run(binaries, folder, who, durable)
}

/// Returns the folder with `initdb` and `postgres`.
fn binaries() -> Option<PathBuf> {
    folders().into_iter().find(|f| f.join("initdb").is_file() && f.join("postgres").is_file())
}

/// Locates the `psql` client.
pub fn psql() -> Option<PathBuf> {
    folders().into_iter().map(|folder| folder.join("psql")).find(|psql| psql.is_file())
}

/// Returns candidate directories in order of preference.
fn folders() -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut folders: Vec<PathBuf> = std::env::split_paths(&path).collect();
    for parent in FOLDERS {
        folders.push(Path::new(parent).join("bin"));
        let versions = std::fs::read_dir(parent).into_iter().flatten().flatten();
        let mut versions: Vec<_> = versions.map(|v| v.path().join("bin")).collect();
        versions.sort();
        folders.extend(versions.into_iter().rev());
    }
    folders
}

/// The user that runs the server.
enum Who {
    Myself,
    User(nix::unistd::User),
    /// Root, mapped to another UID with unshare(1).
    Namespace,
}

impl Who {
    fn candidates() -> Vec<Self> {
        if !nix::unistd::geteuid().is_root() {
            return vec![Self::Myself];
        }
        let named = |name| nix::unistd::User::from_name(name).ok().flatten();
        let user = named("postgres").or_else(|| named("nobody"));
        user.map(Self::User).into_iter().chain([Self::Namespace]).collect()
    }

    /// Builds a command that runs as this user in `folder`.
    fn command(&self, program: &Path, folder: &Path) -> Command {
        use std::os::unix::process::CommandExt;
        let mut command = match self {
            Self::Namespace => {
                let mut command = Command::new("unshare");
                command.args(["--user", "--map-user=1000", "--map-group=1000", "--"]).arg(program);
                command
            }
            Self::Myself | Self::User(_) => Command::new(program),
        };
        if let Self::User(user) = self {
            command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
        }
        command.current_dir(folder).stdin(Stdio::null()).stdout(Stdio::null());
        command
    }
}

fn private_folder(folder: &Path, who: &Who) -> std::io::Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    std::fs::DirBuilder::new().mode(0o700).create(folder)?;
    let Who::User(user) = who else { return Ok(()) };
    nix::unistd::chown(folder, Some(user.uid), Some(user.gid)).map_err(Into::into)
}

fn initialise(binaries: &Path, folder: &Path, who: &Who) -> Result<(), String> {
    let options = ["-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C", "--no-sync"];
    let made = who
        .command(&binaries.join("initdb"), folder)
        .args(options)
        .arg("-D")
        .arg(folder.join("data"))
        .stderr(Stdio::piped())
        .output()
        .map_err(|e| format!("initdb: {e}"))?;
    match made.status.success() {
        true => Ok(()),
        false => {
            let said = String::from_utf8_lossy(&made.stderr);
            Err(format!("initdb: {}", said.lines().next().unwrap_or("")))
        }
    }
}

const KEEPER: &str = r#"
"$1/postgres" -D "$2/data" -k "$2" -c listen_addresses= -c max_connections=300 \
  -c fsync="$3" -c synchronous_commit="$3" -c full_page_writes="$3" > "$2/log" 2>&1 &
server=$!
cat > /dev/null
kill -INT $server
wait $server
rm -rf "$2"
"#;

fn run(binaries: &Path, folder: &Path, who: &Who, durable: bool) -> Result<(), String> {
    static KEEPER_CHILD: OnceLock<Child> = OnceLock::new();
    let child = who
        .command(Path::new("/bin/sh"), folder)
        .args(["-c", KEEPER, "keeper"])
        .args([binaries, folder])
        .arg(if durable { "on" } else { "off" })
        .stdin(Stdio::piped())
        .spawn()
        .map_err(|e| format!("sh: {e}"))?;
    // Keeps the pipe open until the process exits.
    let _ = KEEPER_CHILD.set(child);
    // The socket opens before the server accepts clients.
    within(WAIT_LIMIT, "PostgreSQL is ready", || {
        let log = std::fs::read_to_string(folder.join("log")).unwrap_or_default();
        if log.contains("ready to accept connections") { Ok(()) } else { Err(log) }
    })
}
