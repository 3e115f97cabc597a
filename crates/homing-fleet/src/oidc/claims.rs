//! Matches a token's claims against a rule, and recognises rules that anyone could meet.

use homing_types::fleet::Issuer;
use serde_json::Value;

/// Claims that say nothing about whose workload it is.
const IMPERSONAL: [&str; 9] =
    ["iss", "aud", "exp", "nbf", "iat", "jti", "typ", "nonce", "email_verified"];

/// An issuer at which anyone can get a token for any audience.
struct Public {
    host: &'static str,
    /// The claims that name an owner if their whole value is given.
    exact: &'static [&'static str],
    /// Those that also do so with a prefix that reaches the first `/`.
    paths: &'static [&'static str],
}

const PUBLIC: [Public; 3] = [
    Public {
        host: "token.actions.githubusercontent.com",
        exact: &[
            "repository_owner_id",
            "repository_owner",
            "repository_id",
            "enterprise_id",
            "enterprise",
        ],
        paths: &["repository", "sub", "workflow_ref"],
    },
    Public {
        host: "accounts.google.com",
        exact: &[
            "sub",
            "email",
            "hd",
            "google.compute_engine.project_id",
            "google.compute_engine.project_number",
        ],
        paths: &[],
    },
    Public {
        host: "gitlab.com",
        exact: &["namespace_id", "project_id", "namespace_path"],
        paths: &["project_path", "sub"],
    },
];

/// Checks that a rule ties a token to an owner, or else says which claims would.
pub(super) fn check_owner(issuer: &Issuer) -> Result<(), String> {
    let url = url::Url::parse(&issuer.url).ok();
    let host = url.as_ref().and_then(url::Url::host_str);
    let mut claims = issuer.claims.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let Some(public) = PUBLIC.iter().find(|public| Some(public.host) == host) else {
        let is_personal =
            |(name, value)| !IMPERSONAL.contains(&name) && !["", "*"].contains(&value);
        return claims.any(is_personal).then_some(()).ok_or_else(|| {
            "it needs a claim that names the workload or its owner, such as sub".to_owned()
        });
    };
    let names_owner = |(name, value): (&str, &str)| {
        let is_whole = !value.is_empty() && !value.ends_with('*');
        (public.exact.contains(&name) && is_whole)
            || (public.paths.contains(&name) && value.contains('/') && names_path(name, value))
    };
    claims.any(names_owner).then_some(()).ok_or_else(|| {
        format!(
            "anyone can get a token from {}, so it needs one of these claims, with the owner's \
             name in full: {}",
            public.host,
            [public.exact, public.paths].concat().join(", ")
        )
    })
}

/// A repository can choose another form of `sub`, such as one that starts with its branch.
fn names_path(name: &str, value: &str) -> bool {
    name != "sub" || value.starts_with("repo:") || value.starts_with("project_path:")
}

/// Checks the rule's claims. The error names the token's value, but not the rule's.
pub(super) fn check(issuer: &Issuer, claims: &Value) -> Result<(), String> {
    issuer.claims.iter().try_for_each(|(name, wanted)| match find(claims, name) {
        Some(value) if matches(value, wanted) => Ok(()),
        Some(value) => {
            Err(format!("the rule does not allow {:.200} in its claim {name}", value.to_string()))
        }
        None => Err(format!("it has no claim {name}")),
    })
}

/// Follows a path with `.` or `/` between its steps. A step may contain those, like `kubernetes.io`.
fn find<'a>(claims: &'a Value, path: &str) -> Option<&'a Value> {
    let mut ends = path.rmatch_indices(['.', '/']).map(|(at, _)| at);
    claims.get(path).or_else(|| ends.find_map(|at| find(claims.get(&path[..at])?, &path[at + 1..])))
}

fn matches(value: &Value, wanted: &str) -> bool {
    let is_wanted = |text: &str| {
        wanted.strip_suffix('*').map_or(text == wanted, |start| text.starts_with(start))
    };
    match value {
        Value::String(text) => is_wanted(text),
        Value::Number(_) | Value::Bool(_) => is_wanted(&value.to_string()),
        Value::Array(items) => items.iter().any(|item| matches(item, wanted)),
        Value::Null | Value::Object(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use homing_types::PublicKey;
    use serde_json::json;

    use super::*;

    fn rule(host: &str, claim: &str) -> Issuer {
        let (name, value) = claim.split_once('=').unwrap();
        Issuer::new(
            PublicKey([0; 32]),
            format!("https://{host}"),
            vec![(name.into(), value.into())],
        )
    }

    #[test]
    fn a_rule_that_a_stranger_could_meet_is_refused() {
        let (github, google) = (PUBLIC[0].host, PUBLIC[1].host);
        let cases = [
            (github, "repository_owner_id=65", true),
            (github, "sub=repo:acme/*", true),
            (github, "sub=repo:acme*", false),
            (github, "sub=ref:refs/heads/main", false),
            (github, "repository_owner=acme*", false),
            (github, "ref=refs/heads/main", false),
            (github, "job_workflow_ref=acme/shared/*", false),
            (google, "google.compute_engine.project_id=acme", true),
            (google, "email=worker@*", false),
            ("issuer.test", "kubernetes.io.namespace=agents", true),
            ("issuer.test", "sub=*", false),
            ("issuer.test", "aud=anything", false),
        ];
        for (host, claim, is_safe) in cases {
            assert_eq!(check_owner(&rule(host, claim)).is_ok(), is_safe, "{host} {claim}");
        }
    }

    #[test]
    fn claims_match_by_path_prefix_and_element() {
        let claims =
            json!({"kubernetes.io": {"pod": {"name": "web-1"}}, "groups": ["a", "b"], "id": 7});
        let holds = |claim| check(&rule("issuer.test", claim), &claims).is_ok();
        let (pod, other) = ("kubernetes.io.pod.name=web-*", "kubernetes.io/pod/name=web-1");
        assert!([pod, other, "groups=b", "id=7"].into_iter().all(holds));
        assert!(
            !["kubernetes.io.pod.name=web", "kubernetes.io=*", "id=70", "no=*"]
                .into_iter()
                .any(holds)
        );
    }
}
