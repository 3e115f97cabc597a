//! Fuzz targets for what assistants' files say of MCP servers, and for what those print.

use std::path::Path;

use homing_expose::exposure::sift_stdout;
use homing_expose::import::expansion::Scope;
use homing_expose::import::restrictions::reservations;
use homing_expose::import::server::{Server, is_homing};
use homing_expose::import::source::Source;
use homing_os::env_file::Variables;

use super::replay::Target;

/// The targets in this file, keyed by corpus name.
pub const TARGETS: &[Target] = &[("mcp_import", mcp_import), ("mcp_stdout", mcp_stdout)];

/// No input can spell it, because it differs from run to run.
fn planted_key() -> String {
    format!("planted-{}", std::process::id())
}

/// Checks that no error has a key from the shell, and that no header adds a line to its file.
pub fn mcp_import(data: &[u8]) {
    let project = Path::new("/app");
    let key = planted_key();
    let shell = Variables::from(["PATH", "HOME", "API_KEY"].map(|it| (it.to_owned(), key.clone())));
    for file in [".mcp.json", ".gemini/settings.json", "config.toml"] {
        let text = String::from_utf8_lossy(data);
        let Ok(source) = Source::parse(project.join(file), &text, project) else { continue };
        let scope = Scope {
            dialect: source.dialect,
            project,
            shell: &shell,
            inputs: source.inputs(),
            key_folder: None,
        };
        for entry in &source.entries {
            assert!(
                !reservations(&source, entry, &[]).is_empty() || entry.fields["disabled"] != true
            );
            match Server::read(&entry.fields, &scope) {
                Ok(server) => {
                    assert_eq!(server.header_lines().lines().count(), server.headers.len());
                    let _ = is_homing(&server.request.target, Some(7_420));
                }
                Err(error) => assert!(!format!("{error:?}").contains(&key)),
            }
        }
    }
}

/// Checks that no byte is lost or added, and that no output holds back the response on the next line.
pub fn mcp_stdout(data: &[u8]) {
    const RESPONSE: &[u8] = b"{\"jsonrpc\":\"2.0\",\"id\":1,\"result\":{}}\n";
    let output = [data, b"\n", RESPONSE].concat();
    let size = |bytes: &[u8]| bytes.iter().filter(|byte| **byte != b'\n').count();
    for piece_bytes in [1 + data.len() % 7, usize::MAX] {
        let (messages, stray) = sift_stdout(&output, piece_bytes);
        let before = messages.strip_suffix(RESPONSE).expect("the response passes");
        assert!(before.is_empty() || before.ends_with(b"\n"));
        assert_eq!(size(&messages) + size(&stray), size(&output));
    }
}
