use proptest::prelude::*;

use super::*;

/// Builds a command from words that are separated by `|`.
fn command(words: &str) -> Target {
    Target::Command { argv: words.split('|').map(str::to_owned).collect(), cwd: None }
}

#[test]
fn the_owner_sees_plain_arguments_and_others_only_the_program() {
    for plain in [
        "npx|-y|@modelcontextprotocol/server-filesystem|/srv/My Files|.",
        "uvx|mcp-server-time|--port|8080|--mode=fast",
        "docker|run|-i|-e|GITHUB_TOKEN|ghcr.io/github/github-mcp-server",
        "env|python3|server2.py|--key-file|/run/key",
    ] {
        assert_eq!(target(&command(plain), Reader::Owner), command(plain));
    }
    assert_eq!(target(&command("login|swordfish"), Reader::Others), command("login|…"));
    assert_eq!(command("run|--key|a b|A=b").to_string(), "-- run --key … A=…");
    assert_eq!(command("KEY=swordfish|run").to_string(), "-- KEY=… run");
}

#[test]
fn a_plain_word_is_hidden_where_passwords_stand() {
    for form in ["x|-p|%", "x|-p%", "x|-a|%", "x|--pw=%", "x|password|%"] {
        let shown = command(&form.replace('%', "swordfish")).to_string();
        assert!(!shown.contains("swordfish"), "{shown}");
    }
    let plain = command("x|-p|8080|-p|mcp-remote|-w|/srv|-port|80|-t|stdio");
    assert_eq!(target(&plain, Reader::Owner), plain);
}

#[test]
fn a_url_keeps_what_says_where_it_leads() {
    for (given, owner, others) in [
        ("http://[::1]:80", "http://[::1]:80", "http://[::1]:80"),
        ("https://a/mcp?ref=b&ro=true", "https://a/mcp?ref=…&ro=true", "https://a/…"),
        ("https://a/s/0123456789abcdef/mcp", "https://a/s/…/mcp", "https://a/…"),
        ("postgres://me:secret@db:5432/r", "postgres://me:…@db:5432/r", "postgres://…@db:5432/…"),
        ("postgres://me@db/r", "postgres://me@db/r", "postgres://…@db/…"),
        (
            "postgres:///r?password=a&sslmode=require",
            "postgres:///r?password=…&sslmode=require",
            "postgres:///…",
        ),
        ("postgres://me:12/secret@db/r", "postgres://…", "postgres://…"),
        ("host=db password=secret", "…", "…"),
    ] {
        assert_eq!([url(given, Reader::Owner), url(given, Reader::Others)], [owner, others]);
    }
}

#[test]
fn output_loses_its_secrets_and_keeps_its_message() {
    let script = command("sh|-c|echo 'API_KEY is missing' >&2");
    let variables = [("PEM", "first line\nsecond line"), ("DIR", "/srv/data"), ("LOG", "debug")];
    let blanked = Secrets::of(&script, variables)
        .blank("debug: API_KEY is missing in /srv/data: second line");
    assert_eq!(blanked, "debug: API_KEY is missing in /srv/data: …");
}

#[test]
fn a_password_is_blanked_as_common_languages_print_it() {
    for (password, printed) in [
        (r#"one"two\six"#, r#"one\"two\\six"#),
        (r#"one"two\six"#, r#"one"two\\six"#),
        (r#"one"two'six"#, r#"one"two\'six"#),
        ("one£two&🔑", r"one\u00a3two&\ud83d\udd11"),
        ("one£two&six", r"one£two\u0026six"),
    ] {
        let secrets = Secrets::of(&command("x"), [("PASSWORD", password)]);
        assert_eq!(secrets.blank(printed), HIDDEN, "{printed}");
    }
}

proptest! {
    #[test]
    fn a_key_is_hidden_and_blanked_wherever_it_is_passed(key in "[a-zA-Z]{6}[0-9][a-zA-Z0-9]{1,30}") {
        for form in [
            "x|%", "x|-k|%", "x|--api-key|%", "x|--token=%", "env|A=%|x", "x|--env=A=%",
            "sh|-c|cd /; API_KEY='%' x", "x|--header|Authorization: Bearer %",
            "x|{\"apiKey\": \"%\"}", "x|postgres://me:%@db/x", "x|https://a/?exaApiKey=%",
        ] {
            let given = command(&form.replace('%', &key));
            prop_assert!(!given.to_string().contains(&key), "{}", form);
            prop_assert_eq!(Secrets::of(&given, []).blank(&key), HIDDEN, "{}", form);
        }
    }

    #[test]
    fn any_text_can_be_shown(text in "(a|é|-|=|:|/|://|@|[?#&;| ]|key){0,16}") {
        let _ = (command(&text).to_string(), url(&text, Reader::Owner));
    }
}
