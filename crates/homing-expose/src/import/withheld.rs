//! Names the variables of a shell that an assistant would pass to a server, and that could matter.

use homing_api::shown::is_secret_name;
use homing_os::env_file::Variables;

/// The first words of the variables with which common tools choose an account or a target.
const TOOLS: &str =
    "AWS ARM AZURE CLOUDSDK DOCKER GCLOUD GCP GH GITLAB GOOGLE MYSQL PG SSH TF VAULT";
/// How a word of such a variable ends, as in `KUBECONFIG` or `PGHOST`.
const ENDINGS: &str = "ACCOUNT CLUSTER CONFIG CONTEXT DATABASE DISPLAY DSN ENDPOINT ENV ENVIRONMENT \
    HOST NAMESPACE ORG PROFILE PROJECT PROXY READONLY REGION SERVER STAGE TENANT URI URL WORKSPACE";
/// These describe the user's login or desktop.
const OF_SESSION: &str = "SSH_CLIENT SSH_CONNECTION SSH_TTY XDG_CONFIG_DIRS";

/// Lists the variables in `shell` but not in `given` that could select an account or a target.
pub fn selectors(shell: &Variables, given: &Variables) -> Vec<String> {
    let has = |list: &str, word: &str| list.split(' ').any(|it| it == word);
    let selects = |name: &&String| {
        let is_of_tool = name.split('_').next().is_some_and(|first| has(TOOLS, first));
        let has_ending = |word: &str| ENDINGS.split(' ').any(|ending| word.ends_with(ending));
        (is_of_tool || name.split('_').any(has_ending) || is_secret_name(name))
            && !has(OF_SESSION, name)
            && !["PWD", "OLDPWD"].contains(&name.as_str())
            && !name.ends_with("_CA_BUNDLE")
            && !["HOMING_", "CLAUDE_", "CODEX_", "PYENV_"].iter().any(|it| name.starts_with(it))
    };
    shell.keys().filter(selects).filter(|name| !given.contains_key(*name)).cloned().collect()
}
