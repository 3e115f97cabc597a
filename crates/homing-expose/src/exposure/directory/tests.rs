use std::os::unix::fs::symlink;

use homing_types::permit::Filter;

use super::*;

/// Creates a `root` directory with a secret file next to it.
fn tree() -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("root");
    fs::create_dir_all(root.join("sub/.git")).unwrap();
    fs::write(dir.path().join("secret"), "secret").unwrap();
    fs::write(root.join("a.txt"), "hello").unwrap();
    fs::write(root.join(".env"), "secret").unwrap();
    fs::write(root.join("sub/.git/config"), "secret").unwrap();
    symlink("../secret", root.join("out")).unwrap();
    symlink("..", root.join("up")).unwrap();
    symlink("a.txt", root.join("link")).unwrap();
    symlink(".env", root.join("hidden")).unwrap();
    (dir, root)
}

fn leads_to(root: &Path, path: &str) -> String {
    leads_with(root, path, &Permit::whole(true, "grant"))
}

fn leads_with(root: &Path, path: &str, permit: &Permit) -> String {
    let Some(below) = relative(path) else { return "refused".into() };
    let folder = Folder::new(root, &Default::default(), Default::default()).unwrap();
    match find(&folder, &below, path.ends_with('/'), permit, "GET") {
        Ok(PathMatch::File { mut file, .. }) => {
            let mut text = String::new();
            file.read_to_string(&mut text).unwrap();
            text
        }
        Ok(PathMatch::Listing(html)) => html,
        Ok(PathMatch::Below(place)) => format!("see {place}"),
        Ok(PathMatch::Denied(refusal)) => refusal.denial.rule,
        Ok(PathMatch::Nothing) | Err(_) => "nothing".into(),
    }
}

#[test]
fn nothing_outside_and_nothing_hidden_is_found() {
    let (_dir, root) = tree();
    assert_eq!(leads_to(&root, "/a.txt"), "hello");
    assert_eq!(leads_to(&root, "/link"), "hello");
    assert_eq!(leads_to(&root, "/sub"), "see sub/");
    for refused in
        ["/../secret", "/%2e%2e/secret", "/sub/../../secret", "/.env", "/sub/.git/config"]
    {
        assert_eq!(leads_to(&root, refused), "refused", "{refused}");
    }
    for nothing in ["/out", "/up/secret", "/up/", "/hidden", "/a.txt/", "/none", "/a.txt/x"] {
        assert_eq!(leads_to(&root, nothing), "nothing", "{nothing}");
    }
    assert_eq!(relative("/a%00b"), None);
    assert_eq!(relative("/%ff"), None);
}

#[test]
fn a_listing_names_what_can_be_fetched_and_index_html_replaces_it() {
    let (_dir, root) = tree();
    fs::write(root.join("<b>&\".txt"), "").unwrap();
    let html = leads_to(&root, "/");
    for shown in ["a.txt", "link", "sub/", "&lt;b&gt;&amp;&quot;.txt", "%3Cb%3E%26%22.txt"] {
        assert!(html.contains(shown), "{shown} in {html}");
    }
    for hidden in ["out", "up", "hidden", ".env", "<b>"] {
        assert!(!html.contains(hidden), "{hidden} in {html}");
    }
    fs::write(root.join("index.html"), "welcome").unwrap();
    assert_eq!(leads_to(&root, "/"), "welcome");
}

#[tokio::test]
async fn the_redirect_to_a_directory_keeps_the_query() {
    let (_dir, root) = tree();
    let folder = Folder::new(&root, &Default::default(), Default::default()).unwrap();
    let (request, ()) = hyper::Request::get("/sub?page=2").body(()).unwrap().into_parts();
    let response = answer(folder.into(), &request, Permit::whole(true, "grant").into()).await;
    assert_eq!(response.headers()[LOCATION], "sub/?page=2");
}

#[test]
fn a_link_does_not_lead_past_a_rule() {
    let (_dir, root) = tree();
    symlink("../a.txt", root.join("sub/index.html")).unwrap();
    let clause = |allows, rule: &str, path: &str| {
        let mut clause = Clause::new(allows, rule);
        clause.filter = Filter::new(Vec::new(), Vec::new(), vec![path.to_owned()]);
        clause
    };
    let denying = vec![clause(false, "rule 1", "/a.txt"), Clause::new(true, "rule 2")];
    let denying = Permit::new(denying, "default");
    assert_eq!(leads_with(&root, "/link", &denying), "rule 1");
    assert_eq!(leads_with(&root, "/sub/", &denying), "rule 1");
    let html = leads_with(&root, "/", &denying);
    assert!(html.contains("sub/") && !html.contains("a.txt") && !html.contains("link"), "{html}");

    let allowing = Permit::new(vec![clause(true, "rule 1", "/sub")], "default");
    assert_eq!(leads_with(&root, "/sub/index.html", &allowing), "default");
}

#[test]
fn ranges_are_those_of_the_rfc() {
    for (wanted, expected) in [
        ("bytes=0-0", ByteRange::Part(0, 1)),
        ("bytes=2-", ByteRange::Part(2, 10)),
        ("bytes=-3", ByteRange::Part(7, 10)),
        ("bytes=-30", ByteRange::Part(0, 10)),
        ("bytes=5-99", ByteRange::Part(5, 10)),
        ("bytes=10-", ByteRange::Beyond),
        ("bytes=10-11", ByteRange::Beyond),
        ("bytes=-0", ByteRange::Beyond),
        ("bytes=3-2", ByteRange::Whole),
        ("bytes=0-1,3-4", ByteRange::Whole),
        ("bytes=10-1,3-4", ByteRange::Whole),
        ("bytes=-", ByteRange::Whole),
        ("bytes=a-b", ByteRange::Whole),
        ("lines=0-1", ByteRange::Whole),
    ] {
        assert_eq!(part(wanted, 10), expected, "{wanted}");
    }
    assert_eq!(part("bytes=0-", 0), ByteRange::Beyond);
}

#[test]
fn validators_decide_whether_a_file_is_sent_again() {
    let modified = SystemTime::UNIX_EPOCH + std::time::Duration::from_millis(10_500);
    let known = |name: hyper::header::HeaderName, value: &str| {
        let mut headers = HeaderMap::new();
        headers.insert(name, value.parse().unwrap());
        is_known(&headers, "\"e\"", Some(modified))
    };
    assert!(known(IF_NONE_MATCH, "\"a\", W/\"e\"") && known(IF_NONE_MATCH, "*"));
    assert!(!known(IF_NONE_MATCH, "\"a\""));
    assert!(known(IF_MODIFIED_SINCE, "Thu, 01 Jan 1970 00:00:10 GMT"));
    assert!(!known(IF_MODIFIED_SINCE, "Thu, 01 Jan 1970 00:00:09 GMT"));
    let mut headers = HeaderMap::new();
    headers.insert(RANGE, "bytes=0-0".parse().unwrap());
    headers.insert(IF_RANGE, "\"other\"".parse().unwrap());
    assert_eq!(range(&headers, "\"e\"", Some(modified), 10), ByteRange::Whole);
    headers.insert(IF_RANGE, "\"e\"".parse().unwrap());
    assert_eq!(range(&headers, "\"e\"", Some(modified), 10), ByteRange::Part(0, 1));
}

#[test]
fn text_files_declare_their_charset() {
    assert_eq!(content_type(Path::new("a.html")), "text/html; charset=utf-8");
    assert_eq!(content_type(Path::new("a.png")), "image/png");
    assert_eq!(content_type(Path::new("a")), "application/octet-stream");
}
