//! Tests `expose --header-file` against a server that repeats every request.

use std::fs;

use crate::flow::expose::{Web, ask, get, pair, seen};
use crate::support::Home;

const KEY: &str = "sk-0123456789";

/// Writes a header file. `X-Edition` is too short to be masked, and so tells the files apart.
fn write(folder: &Home, edition: u8) -> String {
    let path = folder.path("api.headers");
    fs::write(&path, format!("X-Api-Key: {KEY}\nX-Edition: {edition}\n")).unwrap();
    path.display().to_string()
}

#[test]
fn a_caller_uses_a_key_that_it_can_neither_see_nor_divert() {
    let (relay, _url, a, b) = pair();
    let web = Web::start(&a.path("gate"));
    let url = format!("http://127.0.0.1:{}/app", web.port);
    let file = write(&relay, 1);
    let exposed = b.json(&["expose", &url, "--name", "api", "--header-file", &file]);
    assert_eq!(exposed["header_file"]["spenders"][0]["who"], "my-agent");
    let send = |line: &str, more: &str| {
        ask(&a, "api", &format!("{line} HTTP/1.1\r\nHost: x\r\n{more}\r\n"))
    };

    for more in ["Authorization: dummy\r\nx_api_key: dummy\r\n", "Connection: x-api-key\r\n"] {
        let (_, body) = send("GET http://other/x", more);
        assert_eq!(seen(&body, "x-api-key"), Some("*".repeat(KEY.len())));
        assert_eq!(seen(&body, "host"), Some(format!("127.0.0.1:{}", web.port)));
        assert!(!body.contains("dummy") && !body.contains("homing"), "{body}");
    }
    for (line, more, status) in [
        ("GET /away", "", 302),
        ("TRACE /", "", 405),
        ("POST /?_method=trace", "", 405),
        ("POST /", "X-HTTP-Method-Override: TRACE\r\n", 405),
        ("GET http://other.invalid/", "", 400),
        ("GET /", "Origin: https://other.invalid\r\n", 403),
        ("GET /%252e%252e/x", "", 400),
        ("GET //other/", "", 400),
        ("GET /", "X-Original-URL: /x\r\n", 400),
        ("GET /", "Connection: upgrade\r\nUpgrade: tcp\r\n", 400),
        ("CONNECT x:1", "", 400),
    ] {
        let (head, _) = send(line, more);
        assert!(head.starts_with(&format!("http/1.1 {status}")), "{line} {more}: {head}");
    }

    fs::write(&file, KEY).unwrap();
    let (head, body) = get(&a, "api", "/");
    assert!(head.contains(" 502 ") && !body.contains(KEY) && !body.contains(&file), "{body}");
    let list = b.run(&["expose", "list"]).stdout;
    assert!(list.contains("line 1") && !list.contains(KEY), "{list}");
    write(&relay, 2);
    assert_eq!(seen(&get(&a, "api", "/").1, "x-edition").unwrap(), "2");
}

#[test]
fn saved_and_declared_services_keep_their_files_and_report_a_lost_one() {
    let (relay, url, a, mut b) = pair();
    let web = Web::start(&a.path("gate"));
    let file = write(&relay, 1);
    let target = format!("http://localhost:{}/", web.port);
    b.json(&["mcp", "expose", "--name", "saved", "--url", &target, "--header-file", &file]);
    b.json(&["down"]);
    let declared = format!("declared={} --header-file {file}", web.port);
    b.start(&["--hostname", "agent-b", "--relay", &url, "--expose", &declared]);
    a.until_ok(&["ping", "agent-b", "-c", "1"]);
    for service in ["saved", "declared"] {
        assert_eq!(seen(&get(&a, service, "/").1, "x-edition").unwrap(), "1");
        assert!(ask(&a, service, "\0raw\r\n").0.contains(" 400 "));
    }
    fs::remove_file(&file).unwrap();
    b.until_json(&["status"], |status| status.to_string().contains("header_file_unusable"));
    write(&relay, 2);
    b.until_json(&["status"], |status| !status.to_string().contains("header_file_unusable"));
}

#[test]
fn the_option_is_refused_where_the_key_could_leak() {
    let home = Home::offline();
    home.json(&["up"]);
    let folder = Home::new();
    let file = write(&folder, 1);
    let dir = folder.dir().to_str().unwrap();
    for rest in
        [&["1", "--tcp"][..], &["1", "--keep-host"], &["http://a.invalid"], &[dir], &["--", "cat"]]
    {
        let said = home.run(&[&["expose", "--header-file", &file], rest].concat()).stderr;
        assert!(said.contains("--header-file cannot be used with"), "{said}");
    }
    for wrong in [dir, "missing", "-", &format!("X-Api-Key: {KEY}")] {
        let said = home.run(&["expose", "1", "--header-file", wrong]).stderr;
        assert!(said.contains("code: usage") && !said.contains(KEY), "{said}");
    }
    home.json(&["expose", "unix:none", "--header-file", &file]);
    let everything = home.run(&["expose", dir, "--exclude", "!*"]);
    assert!(everything.stderr.contains("could download the header file"));
}
