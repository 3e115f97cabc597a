//! iroh's relay and pkarr server inside the lab, in place of the public ones.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use homing_nat_lab::agent::{Agent, Lines};
use homing_nat_lab::topology::{Host, Place};
use homing_testing::WAIT_LIMIT;
use tempfile::TempDir;

use crate::harness::Skip;
use crate::world::{Machine, World, until};

const TOOLS_VARIABLE: &str = "HOMING_IROH_TOOLS";
/// As many as `public` stands for by default, which is all that a record holds.
const RELAYS: usize = 4;
const LOOKUP_PORT: u16 = 8080;

/// A lab without a Homing relay. Fields drop in order: processes before their namespaces.
pub(super) struct Servers {
    relays: Vec<(Lines, Host)>,
    pub(super) lookup: Option<Lines>,
    lookup_host: Host,
    settings: String,
    folders: Vec<TempDir>,
    pub(super) world: World,
}

impl Servers {
    pub(super) fn start() -> Result<Self> {
        let world = World::with_relays(0)?;
        let mut relays = Vec::new();
        let mut urls = Vec::new();
        for _ in 0..RELAYS {
            let host = world.lab.host(world.lab.public())?;
            let mut command = host.namespace().command(env!("CARGO_BIN_EXE_lab-iroh-relay"));
            command.arg(host.address().to_string());
            let process = Lines::start(command)?;
            urls.push(process.next(WAIT_LIMIT).context("the relay printed nothing")?.1);
            relays.push((process, host));
        }
        let lookup_host = world.lab.host(world.lab.public())?;
        let lookup = format!("http://{}:{LOOKUP_PORT}/pkarr", lookup_host.address());
        let settings = format!("[public]\nrelays = {urls:?}\nlookup = {lookup:?}\n");
        let mut servers =
            Self { relays, lookup: None, lookup_host, settings, folders: Vec::new(), world };
        servers.start_lookup()?;
        Ok(servers)
    }

    /// Starts the pkarr server with an empty store and its default rate limit.
    pub(super) fn start_lookup(&mut self) -> Result<()> {
        let folder = tempfile::tempdir()?;
        let file = folder.path().join("config.toml");
        let ip = self.lookup_host.address();
        let config = format!(
            "http = {{ port = {LOOKUP_PORT}, bind_addr = '{ip}' }}
            metrics.disabled = true
            mainline.enabled = false
            [dns]
            port = 5300
            bind_addr = '127.0.0.1'
            default_soa = 'ns.lab hostmaster.lab 0 10800 3600 604800 3600'
            default_ttl = 30
            origins = ['lab.', '.']"
        );
        fs::write(&file, config)?;
        let namespace = self.lookup_host.namespace();
        let mut command = namespace.command(pkarr_server()?);
        command.arg("--config").arg(file).env("IROH_DNS_DATA_DIR", folder.path());
        self.lookup = Some(Lines::start(command)?);
        self.folders.push(folder);
        until("the pkarr server listens", || {
            let mut probe = namespace.command(env!("CARGO_BIN_EXE_lab-probe"));
            Ok(probe.args(["tcp", &format!("{ip}:{LOOKUP_PORT}")]).output()?.status.success())
        })
        .map(drop)
    }

    /// Creates an agent for which `public` means these servers.
    pub(super) fn machine(&self, place: Place, name: &str) -> Result<Machine> {
        let machine = self.world.machine(place, name)?;
        self.configure(&machine.agent)?;
        Ok(machine)
    }

    pub(super) fn configure(&self, agent: &Agent) -> Result<()> {
        Ok(fs::write(agent.home().join("config.toml"), &self.settings)?)
    }

    /// Stops all servers, and checks that no agent has told a relay its identity.
    pub(super) fn stop(&mut self) -> Result<()> {
        self.lookup = None;
        for (process, _) in &mut self.relays {
            let said = process.so_far();
            ensure!(said.is_empty(), "{said:?}");
            process.kill();
        }
        Ok(())
    }
}

fn pkarr_server() -> Result<PathBuf, Skip> {
    let tools = std::env::var_os(TOOLS_VARIABLE).unwrap_or_else(|| "target/iroh-tools".into());
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let program = Some(root.join(tools).join("bin/iroh-dns-server")).filter(|it| it.is_file());
    program.ok_or_else(|| {
        Skip("iroh-dns-server is missing; cargo xtask test --all installs it".into())
    })
}
