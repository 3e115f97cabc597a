//! What people mean who type the words of Tailscale, Docker, ngrok or Pilot Protocol.

use homing_api::ApiError;

/// No command deletes keys, because an address ends with them.
const UNINSTALL: &str = "homing down, and then delete ~/.homing; see: homing down --help";

/// Words that users try, and that no group has as a command.
const ANYWHERE: [(&str, &str); 9] = [
    ("join login", "homing up --join TOKEN"),
    ("invite", "homing fleet invite"),
    ("tools", "homing mcp tools"),
    ("call", "homing mcp call PEER TOOL"),
    ("members nodes", "homing fleet members"),
    ("backup", "homing key backup ~/keys.json"),
    ("restore", "homing key restore FILE"),
    ("policy acl", "homing fleet policy --help"),
    ("version", "homing --version"),
];
/// Words in place of the first command.
const FIRST: [(&str, &str); 16] = [
    ("start init register", "homing up"),
    ("stop kill shutdown exit quit", "homing down; for one service: homing expose rm SERVICE"),
    ("uninstall purge wipe", UNINSTALL),
    ("serve http tcp tunnel", "homing expose PORT --name SERVICE"),
    ("funnel lend", "homing share SERVICE"),
    ("unexpose", "homing expose rm SERVICE"),
    ("unshare", "homing share end SERVICE"),
    ("ps ls list", "homing status, for peers; homing services, for what they offer"),
    ("ip whoami id address", "homing info"),
    ("whois inspect", "homing resolve PEER"),
    ("logout leave deregister", "homing fleet leave"),
    ("remove rm", "homing fleet remove AGENT, or: homing expose rm SERVICE"),
    ("ssh nc exec", "homing connect PEER/SERVICE"),
    ("set set-hostname rename", "homing restart --hostname NAME, or: homing config set KEY VALUE"),
    ("cp file send-file", "homing send PEER --file FILE"),
    ("bugreport", "homing support-bundle"),
];
/// A command, the words that are tried after it, and what they are looking for.
const SECOND: [(&str, &str, &str); 11] = [
    ("borrow", "list ls status", "homing share list"),
    ("borrow", "rm remove end stop", "to give up all that an agent lends: homing untrust PEER"),
    ("mcp", "list ls", "homing mcp tools, or: homing expose list"),
    ("mcp", "add", "homing mcp expose -- CMD ARGS; for an assistant: homing mcp install --help"),
    ("share", "stop remove delete revoke cancel off reset", "homing share end SERVICE"),
    ("share", "status show ps", "homing share list"),
    ("expose", "stop remove delete off reset", "homing expose rm SERVICE"),
    ("expose", "status show ps", "homing expose list"),
    ("mcp", "remove rm stop", "homing expose rm SERVICE, or: homing mcp install --remove"),
    ("fleet", "delete destroy", "homing fleet leave, on every member"),
    ("relay", "stop down", "homing down --home ~/.homing-relay"),
];
/// A command, its flags elsewhere, and what to do here.
const FLAGS: [(&str, &str, &str); 14] = [
    ("logs", "--tail", "use -n N"),
    ("share", "--ttl --expiry --for", "use --expires DURATION"),
    ("up", "--name", "use --hostname NAME"),
    ("up", "--authkey --auth-key --authtoken --token", "use --join TOKEN"),
    ("up", "--login-server --server --beacon", "use --relay URL"),
    ("up", "--advertise-tags", "tags come with the token: homing fleet invite --tag TAG"),
    ("up", "-d --detach", "omit it; the agent runs in the background"),
    (
        "up",
        "-p --publish --port",
        "use --expose NAME=PORT, or --listen HOST:PORT for the agent itself",
    ),
    ("expose", "--bg -d --detach", "omit it; a service stays until: homing expose rm SERVICE"),
    ("expose", "off", "homing expose rm SERVICE"),
    ("share", "off stop end rm", "homing share end SERVICE"),
    ("share", "--to --with --email", "omit it; the first agent to run the printed line borrows"),
    ("down", "--purge --volumes", UNINSTALL),
    ("expose", "--domain --subdomain --url", "use --name SERVICE; peers call it as PEER/SERVICE"),
];

/// Returns what a command line that does not parse is looking for. `unknown` is its word or flag
/// that the parser does not know, if there is one.
pub(super) fn guess(words: &[String], unknown: &str) -> Option<&'static str> {
    let has = |list: &str, word: &str| list.split(' ').any(|it| it == word);
    let after = |command: &str| words.iter().skip_while(|it| *it != command).nth(1);
    let second = SECOND.iter().find(|it| after(it.0).is_some_and(|word| has(it.1, word)));
    let flag = FLAGS.iter().find(|it| after(it.0).is_some() && has(it.1, unknown));
    let is_first = words
        .iter()
        .take_while(|it| *it != unknown)
        .all(|it| super::command().find_subcommand(it).is_none());
    let mut all = ANYWHERE.iter().chain(FIRST.iter().filter(|_| is_first));
    second.or(flag).map(|it| it.2).or_else(|| Some(all.find(|it| has(it.0, unknown))?.1))
}

/// Corrects the hint if the argument that `command` has refused was meant as a verb.
pub(crate) fn with_guess(error: ApiError, command: &str, argument: &str) -> ApiError {
    match guess(&[command.to_owned(), argument.to_owned()], "") {
        Some(meant) => error.hint(meant),
        None => error,
    }
}

/// Returns whether a word could be a slip for another, or its beginning.
pub(super) fn is_close(typed: &str, suggested: &str) -> bool {
    // A flag of a subcommand is suggested together with that command.
    let [typed, suggested] =
        [typed, suggested].map(|it| it.rsplit(' ').next().unwrap_or(it).trim_start_matches('-'));
    suggested.starts_with(typed)
        || typed.starts_with(suggested)
        || strsim::osa_distance(typed, suggested) <= typed.len().div_ceil(4)
}
