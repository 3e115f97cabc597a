//! Installs pinned third-party tools for the checks and the interoperability tests.
//!
//! They are cached in the target directory, and installed again when a pin changes. Tests whose
//! tools cannot be installed are reported as skipped.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use crate::output::say;
use crate::run;

/// A Python virtual environment and its packages.
struct Environment {
    name: &'static str,
    /// The environment variable that passes the directory to tests.
    variable: &'static str,
    packages: &'static [&'static str],
}

/// An OpenAPI client generator and fuzzer. The fuzzer's seed depends on its version.
const API: Environment = Environment {
    name: "api-tools",
    variable: "HOMING_API_TOOLS",
    packages: &[
        "schemathesis==4.32.5",
        "openapi-python-client==0.29.1",
        "openapi-spec-validator==0.9.0",
    ],
};

/// The formatter and linter for all Python code, and the spelling checker.
const LINTER: Environment = Environment {
    name: "lint-tools",
    variable: "HOMING_LINT_TOOLS",
    packages: &["ruff==0.17.9", "typos==1.54.1"],
};

/// Installs `ruff` or `typos` if necessary and returns its path.
pub fn install_linter(root: &Path, name: &str) -> Option<PathBuf> {
    let program = root.join(install_python(root, &LINTER)).join("bin").join(name);
    program.is_file().then_some(program)
}

/// HTTP, WebSocket and gRPC clients that people use in Python, for the gateway.
const CLIENTS: Environment = Environment {
    name: "client-tools",
    variable: "HOMING_CLIENT_TOOLS",
    packages: &[
        "requests==2.34.2",
        "httpx==0.29.0",
        "aiohttp==3.14.5",
        "websockets==17.4",
        "grpcio==1.86.1",
        "dnspython==2.9.2",
    ],
};

/// The tools that build the wheel. Its bytes depend on their versions.
const WHEEL: Environment = Environment {
    name: "wheel-tools",
    variable: "HOMING_WHEEL_TOOLS",
    packages: &["flit_core==4.2.0", "wheel==0.48.0"],
};

/// Installs the wheel tools if necessary and returns their Python interpreter.
pub fn install_wheel_tools(root: &Path) -> Option<PathBuf> {
    let folder = root.join(install_python(root, &WHEEL));
    folder.join("bin/wheel").is_file().then(|| folder.join("bin/python"))
}

/// The C compiler and linker for other systems.
const ZIG: Environment = Environment {
    name: "zig-tools",
    variable: "HOMING_ZIG_TOOLS",
    packages: &["ziglang==0.17.1", "cargo-zigbuild==0.25.1"],
};

/// Installs Zig and `cargo-zigbuild` if necessary, and returns a `PATH` in which they come first.
pub fn install_zig(root: &Path) -> Option<OsString> {
    let programs = root.join(install_python(root, &ZIG)).join("bin");
    programs.join("cargo-zigbuild").is_file().then_some(programs).and_then(first_in_path)
}

/// A directory of npm packages.
struct NodePackages {
    name: &'static str,
    /// The environment variable that passes the directory to tests.
    variable: &'static str,
    packages: &'static [&'static str],
}

/// The files in which npm lists what a directory needs.
const NPM_FILES: [&str; 2] = ["package.json", "package-lock.json"];

/// An independent implementation of IPNS.
const IPNS: NodePackages = NodePackages {
    name: "ipns-tools",
    variable: "HOMING_IPNS_TOOLS",
    packages: &["ipns@11.0.1", "@libp2p/crypto@5.2.2"],
};

/// The official MCP conformance suite, and the SDK whose client it drives.
const MCP: NodePackages = NodePackages {
    name: "mcp-tools",
    variable: "HOMING_MCP_TOOLS",
    packages: &["@modelcontextprotocol/conformance@0.1.16", "@modelcontextprotocol/sdk@1.32.3"],
};

/// The version of that suite which also tests servers of MCP 2026-07-28.
const CONFORMANCE: NodePackages = NodePackages {
    name: "conformance-tools",
    variable: "HOMING_CONFORMANCE_TOOLS",
    packages: &["@modelcontextprotocol/conformance@0.2.0-alpha.12"],
};

/// The official Go SDK's server for the suite, whose package has none.
const CONFORMANCE_SERVER: &str =
    "github.com/modelcontextprotocol/go-sdk/conformance/everything-server@v1.9.1";

/// Installs the suite and its server.
pub fn install_conformance(root: &Path) -> Tools {
    let folder = root.join(install_packages(root, &CONFORMANCE));
    let go = run::program(root, "go", &["install", CONFORMANCE_SERVER]);
    let go = go.env("GOBIN", folder.join("bin"));
    if !install_once(&folder, "go", CONFORMANCE_SERVER, || go.succeeds()) {
        could_not(CONFORMANCE_SERVER);
    }
    vec![(CONFORMANCE.variable, folder.into())]
}

/// The Python programs of the client matrix, and its type checker.
const MATRIX_PYTHON: Environment = Environment {
    name: "matrix-tools",
    variable: "HOMING_MATRIX_TOOLS",
    packages: &[
        "a2a-sdk[http-server]==1.4.1",
        // The extra needs the same version of `fastmcp-tasks`, which has no 4.2.12.
        "fastmcp[tasks]==4.2.11",
        "grpcio==1.86.1",
        "httpx==0.29.0",
        "httpx2==2.19.0",
        "mcp==2.4.1",
        "mypy==2.5.0",
        "pydocket==0.36.5",
        "sse-starlette==5.0.1",
        "starlette==1.11.2",
        "types-grpcio==1.86.1.20261226",
        "types-protobuf==7.37.0.20261227",
        "uvicorn==0.59.1",
    ],
};

/// The Node programs of the client matrix, which finds them in its Python environment.
const MATRIX_NODE: NodePackages = NodePackages {
    name: MATRIX_PYTHON.name,
    variable: MATRIX_PYTHON.variable,
    packages: &[
        "@modelcontextprotocol/client@2.6.0",
        "@modelcontextprotocol/inspector@2.19.0",
        "@modelcontextprotocol/sdk@1.32.3",
        "zod@4.7.4",
    ],
};

/// Installs the Python half of the client matrix and returns its directory.
pub fn install_matrix_python(root: &Path) -> PathBuf {
    install_python(root, &MATRIX_PYTHON)
}

/// Installs the programs of the client matrix.
pub fn install_matrix(root: &Path) -> Tools {
    install_matrix_python(root);
    vec![(MATRIX_NODE.variable, install_packages(root, &MATRIX_NODE).into())]
}

/// The model clients that run in the sandbox, and the type checker for their test.
const SANDBOX_PYTHON: Environment = Environment {
    name: "sandbox-tools",
    variable: "HOMING_SANDBOX_TOOLS",
    packages: &["anthropic==2.25.0", "mypy==2.5.0", "openai==3.80.0"],
};

/// The sandbox, which its test finds in that Python environment.
const SANDBOX_NODE: NodePackages = NodePackages {
    name: SANDBOX_PYTHON.name,
    variable: SANDBOX_PYTHON.variable,
    packages: &["@anthropic-ai/sandbox-runtime@0.0.84"],
};

/// Installs the model clients and returns their directory.
pub fn install_sandbox_python(root: &Path) -> PathBuf {
    install_python(root, &SANDBOX_PYTHON)
}

/// Installs the sandbox and the model clients.
pub fn install_sandbox(root: &Path) -> Tools {
    install_sandbox_python(root);
    vec![(SANDBOX_NODE.variable, install_packages(root, &SANDBOX_NODE).into())]
}

/// Published MCP servers in Python.
const SERVERS_PYTHON: Environment = Environment {
    name: "server-tools",
    variable: "HOMING_SERVER_TOOLS",
    packages: &[
        "mcp==2.4.1",
        "mcp-server-fetch==2026.10.24",
        "mcp-server-git==2026.10.19",
        "mcp-server-time==2026.10.19",
    ],
};

/// Published MCP servers for Node, which the tests find in that Python environment.
const SERVERS_NODE: NodePackages = NodePackages {
    name: SERVERS_PYTHON.name,
    variable: SERVERS_PYTHON.variable,
    packages: &[
        "@brave/brave-search-mcp-server@2.2.2",
        "@modelcontextprotocol/server-everything@2026.8.31",
        "@modelcontextprotocol/server-filesystem@2026.8.31",
        "@modelcontextprotocol/server-memory@2026.8.31",
        "@modelcontextprotocol/server-sequential-thinking@2026.8.31",
        "@upstash/context7-mcp@4.7.1",
        "tavily-mcp@0.2.22",
    ],
};

/// Installs the published MCP servers.
pub fn install_servers(root: &Path) -> Tools {
    install_python(root, &SERVERS_PYTHON);
    vec![(SERVERS_NODE.variable, install_packages(root, &SERVERS_NODE).into())]
}

/// Real assistants, and a server whose sessions each have a browser.
const ASSISTANTS: NodePackages = NodePackages {
    name: "assistant-tools",
    variable: "HOMING_ASSISTANT_TOOLS",
    packages: &[
        "@anthropic-ai/claude-code@2.1.361",
        "@google/gemini-cli@0.72.0",
        "@openai/codex@0.182.0",
        "@playwright/mcp@0.0.88",
    ],
};

/// Installs the assistants.
pub fn install_assistants(root: &Path) -> Tools {
    vec![(ASSISTANTS.variable, install_packages(root, &ASSISTANTS).into())]
}

/// Google's Agent Development Kit. It needs a newer A2A SDK than Strands allows.
const ADK: Environment = Environment {
    name: "framework-tools/adk",
    variable: "HOMING_FRAMEWORK_TOOLS",
    packages: &["a2a-sdk==1.4.1", "google-adk[a2a]==2.17.1", "google-genai==3.12.0"],
};

/// Strands Agents, with the client for its scripted model. It requires an A2A SDK below 0.4.
const STRANDS: Environment = Environment {
    name: "framework-tools/strands",
    variable: ADK.variable,
    packages: &["a2a-sdk==0.3.26", "openai==3.80.0", "strands-agents[a2a,openai]==1.72.0"],
};

/// Mastra and its development server.
const MASTRA: NodePackages = NodePackages {
    name: "framework-tools/mastra",
    variable: ADK.variable,
    packages: &["@mastra/core@1.85.0", "@mastra/deployer@1.82.0", "mastra@1.31.0", "zod@4.7.4"],
};

/// Installs the agent frameworks side by side.
pub fn install_frameworks(root: &Path) -> Tools {
    install_python(root, &ADK);
    install_python(root, &STRANDS);
    install_packages(root, &MASTRA);
    vec![(ADK.variable, run::target_dir(root).join("framework-tools").into())]
}

/// The OpenAI client, and what [`MODEL_SCRIPT`] needs.
const MODEL: Environment = Environment {
    name: "model-tools",
    variable: "HOMING_MODEL_TOOLS",
    packages: &["gguf==0.19.0", "huggingface_hub==2.10.0", "openai==3.80.0", "safetensors==0.8.0"],
};
const MODEL_SCRIPT: &str = "crates/homing/tests/python/small_model.py";
const MODEL_SERVER: &str = "llama.cpp=9222=cpu*";

/// Installs llama.cpp's server, a small model for it, and the OpenAI client.
pub fn install_model(root: &Path) -> Tools {
    let folder = install_python(root, &MODEL);
    let (server, model) = (folder.join("llama"), folder.join("model.gguf"));
    let python = folder.join("bin/python").to_string_lossy().into_owned();
    if conda_install(root, &server, &[MODEL_SERVER]).is_err() {
        could_not(MODEL_SERVER);
    } else if !model.is_file()
        && !run::program(root, &python, &[MODEL_SCRIPT]).arg(&model).succeeds()
    {
        could_not("a small model");
    }
    vec![(MODEL.variable, folder.into())]
}

/// Bun, and the libraries that the TypeScript SDK is tested with.
const TYPESCRIPT: NodePackages = NodePackages {
    name: "typescript-tools",
    variable: "HOMING_TYPESCRIPT_TOOLS",
    packages: &[
        "@a2a-js/sdk@1.3.0",
        "@ai-sdk/mcp@2.0.122",
        "@ai-sdk/openai-compatible@3.0.112",
        "@anthropic-ai/sdk@1.25.0",
        "@mastra/core@1.85.0",
        "@mastra/mcp@2.11.0",
        "@modelcontextprotocol/sdk@1.32.3",
        "ai@7.1.27",
        "bun@1.5.0",
        "openai@7.83.0",
        "zod@4.7.4",
    ],
};

/// Installs Bun and those libraries if necessary, and returns their directory.
pub fn install_typescript_libraries(root: &Path) -> Option<PathBuf> {
    let folder = root.join(install_packages(root, &TYPESCRIPT));
    folder.join("node_modules/.package-lock.json").is_file().then_some(folder)
}

/// The environment variable that locates the Solidity compiler and development chain.
pub const CHAIN_VARIABLE: &str = "HOMING_CHAIN_TOOLS";

/// Environment variables to pass to the tests.
pub type Tools = Vec<(&'static str, OsString)>;

/// Installs other projects' clients and checkers, and reports any that fail.
pub fn install_clients(root: &Path) -> Tools {
    let mut tools = vec![(CLIENTS.variable, install_python(root, &CLIENTS).into())];
    for packages in [IPNS, MCP] {
        tools.push((packages.variable, install_packages(root, &packages).into()));
    }
    tools
}

/// Runs `install` unless `folder` records that `installer` last installed exactly `pins` there.
/// Returns whether they are installed.
fn install_once(
    folder: &Path,
    installer: &str,
    pins: &str,
    install: impl FnOnce() -> bool,
) -> bool {
    // Stages that run side by side can ask for the same tools. The lock is outside the folder,
    // because an installer may replace the folder.
    let _ = fs::create_dir_all(folder.parent().unwrap_or(folder));
    let Ok(lock) = File::create(folder.with_added_extension("lock")) else { return false };
    if lock.lock().is_err() {
        return false;
    }

    let record = folder.join(format!("installed-by-{installer}.txt"));
    if fs::read_to_string(&record).is_ok_and(|installed| installed == pins) {
        return true;
    }

    // An installation that fails halfway must not pass for the previous one.
    let _ = fs::remove_file(&record);
    install() && fs::write(&record, pins).is_ok()
}

fn install_python(root: &Path, environment: &Environment) -> PathBuf {
    let folder = run::target_dir(root).join(environment.name);
    let pins = environment.packages.join("\n");
    pip_install_once(root, &root.join(&folder), &pins, environment.packages);
    folder
}

/// Makes `folder` a virtual environment of `packages`, unless it was made for the same `pins`.
/// Returns whether they are installed.
pub fn pip_install_once(root: &Path, folder: &Path, pins: &str, packages: &[&str]) -> bool {
    // An environment works only with the version of Python that made it.
    let Ok(python) = run::program(root, "python3", &["--version"]).text() else { return false };
    install_once(folder, "pip", &(python + pins), || pip_install(root, folder, packages))
}

/// Replaces `folder` with a virtual environment of `packages`, and returns whether that worked.
fn pip_install(root: &Path, folder: &Path, packages: &[&str]) -> bool {
    let venv = run::program(root, "python3", &["-m", "venv", "--clear"]).arg(folder);
    let pip = folder.join("bin/pip").to_string_lossy().into_owned();
    // Compiling every module would take longer than the installation; the tests import only a few.
    let quick = ["install", "--quiet", "--no-compile", "--retries", "2", "--timeout", "20"];
    let is_installed =
        venv.succeeds() && run::program(root, &pip, &[&quick[..], packages].concat()).succeeds();
    if !is_installed {
        could_not(&packages.join(" "));
    }
    is_installed
}

/// Installs programs from conda-forge into `folder`, unless they are there.
pub fn conda_install(root: &Path, folder: &Path, packages: &[&str]) -> Result<()> {
    let args = [&["create", "--yes", "--channel", "conda-forge"], packages, &["--prefix"]].concat();
    let create = run::program(root, "micromamba", &args).arg(folder);
    ensure!(
        install_once(&root.join(folder), "conda", &packages.join("\n"), || create.succeeds()),
        "micromamba is missing or failed; install it, or put these on PATH: {packages:?}"
    );
    Ok(())
}

/// Compiles a crate's programs into `folder`, and returns whether that worked.
pub fn cargo_install(root: &Path, folder: &Path, package: &str) -> bool {
    let install = run::cargo(root, &["install", "--debug", "--locked", package, "--root"]);
    let install = install.arg(folder).env("CARGO_PROFILE_DEV_DEBUG", "0");
    let is_installed = install_once(&root.join(folder), "cargo", package, || install.succeeds());
    if !is_installed {
        could_not(package);
    }
    is_installed
}

/// Installs the OpenAPI tools.
pub fn install_api_tools(root: &Path) -> Tools {
    vec![(API.variable, install_python(root, &API).into())]
}

fn install_packages(root: &Path, wanted: &NodePackages) -> PathBuf {
    let folder = run::target_dir(root).join(wanted.name);
    install_once(&root.join(&folder), "npm", &wanted.packages.join("\n"), || {
        // These would keep packages that are no longer wanted, and their old dependencies.
        let folder = root.join(&folder);
        let _ = fs::remove_dir_all(folder.join("node_modules"));
        for name in NPM_FILES {
            let _ = fs::remove_file(folder.join(name));
        }
        npm(root, &folder, wanted.packages)
    });
    folder
}

/// The reference implementation of IPFS.
const KUBO: &str = "kubo==0.40.1";

/// Installs it, unless `HOMING_KUBO` names one. Failing that, the tests look on the `PATH`.
pub fn install_kubo(root: &Path) -> Tools {
    const VARIABLE: &str = "HOMING_KUBO";
    if std::env::var_os(VARIABLE).is_some() {
        return Tools::new();
    }
    let folder = root.join(run::target_dir(root)).join("kubo-tools");
    if conda_install(root, &folder, &[KUBO]).is_err() {
        could_not(KUBO);
        return Tools::new();
    }
    vec![(VARIABLE, folder.join("bin/ipfs").into())]
}

/// Iroh's pkarr server. Its latest release is older than that of iroh.
const PKARR_SERVER: &str = "iroh-dns-server@1.4.1";

/// Builds that server, unless it is installed.
pub fn install_pkarr(root: &Path) -> Tools {
    let folder = run::target_dir(root).join("iroh-tools");
    cargo_install(root, &folder, PKARR_SERVER);
    vec![("HOMING_IROH_TOOLS", folder.into())]
}

/// Installs the compiler and chain pinned in `contracts/package-lock.json`.
pub fn install_chain(root: &Path) -> PathBuf {
    let folder = run::target_dir(root).join("chain-tools");
    let source = |name: &str| root.join("contracts").join(name);
    let pins = NPM_FILES.map(|name| fs::read_to_string(source(name)).unwrap_or_default()).concat();
    install_once(&root.join(&folder), "npm", &pins, || {
        let folder = root.join(&folder);
        let copy = |name: &&str| fs::copy(source(name), folder.join(name)).is_ok();
        if fs::create_dir_all(&folder).is_err() || !NPM_FILES.iter().all(copy) {
            could_not("the Solidity compiler and the development chain");
            return false;
        }
        // `npm ci` in npm 11 rejects a lock file that omits optional packages for other platforms.
        npm(root, &folder, &["--no-save"])
    });
    folder
}

/// Installs packages without running their scripts, and returns whether that worked.
fn npm(root: &Path, folder: &Path, packages: &[&str]) -> bool {
    let path = folder.to_string_lossy().into_owned();
    let quick = ["--fetch-retries=2", "--fetch-timeout=60000", "--no-audit", "--no-fund"];
    let args = [&["install", "--ignore-scripts", "--prefix", &path][..], &quick, packages].concat();
    let is_installed =
        fs::create_dir_all(folder).is_ok() && run::program(root, "npm", &args).succeeds();
    if !is_installed {
        could_not(&path);
    }
    is_installed
}

fn could_not(install: &str) {
    say!("could not install {install}; tests that need it will be skipped");
}

/// Prepends a directory to `PATH`.
fn first_in_path(folder: PathBuf) -> Option<OsString> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::join_paths(std::iter::once(folder).chain(std::env::split_paths(&path))).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tools_are_installed_again_after_a_new_pin_or_a_failure() {
        let dir = std::env::temp_dir().join(format!("xtask-tools-{}", std::process::id()));
        let folder = dir.join("tools");
        let works = || fs::create_dir_all(&folder).is_ok();
        let fails = || false;

        assert!(install_once(&folder, "pip", "ruff==1", works));
        assert!(install_once(&folder, "npm", "zod@1", works));
        assert!(install_once(&folder, "pip", "ruff==1", || panic!("it is installed")));

        assert!(!install_once(&folder, "pip", "ruff==2", fails));
        assert!(!install_once(&folder, "pip", "ruff==1", fails));
        fs::remove_dir_all(dir).unwrap();
    }
}
