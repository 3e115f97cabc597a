//! Limits of the catalogue, of calls and of the entry.

use std::time::Duration;

/// How long searches wait for a server, from when it was first asked.
pub(crate) const ANSWER_WAIT: Duration = Duration::from_secs(3);
/// How long a server has to start, and again to list its tools. `npx` may download it first.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a server counts as starting, so that a search without a match waits for it.
pub(crate) const START_WAIT: Duration = Duration::from_secs(20);
/// A server that has not listed its tools by then is starting, so its host is asked for them.
pub(crate) const TRIED_LIST_DELAY: Duration = Duration::from_millis(100);
/// The age at which a command is started again for its list, if nothing has changed at its host.
pub(crate) const COMMAND_LIST_FRESH: Duration = Duration::from_secs(24 * 3_600);
/// How long a server's last good list is kept if nobody renews it.
pub(crate) const LIST_AGE_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);
/// The prompts of a server that are kept, and again its resources and its templates.
pub(crate) const OFFER_BYTES_MAX: usize = 256 * 1_024;
/// The part of a server's instructions that is kept.
pub(crate) const INSTRUCTIONS_CHARS_MAX: usize = 16 * 1_024;
/// The age at which a search renews a list in the background.
pub(crate) const LIST_FRESH: Duration = Duration::from_secs(60);
/// The same for a failure, and for a list from just after a change that its host may have missed.
pub(crate) const DOUBT_FRESH: Duration = Duration::from_secs(3);
/// How long any other answer is kept if nobody renews it.
pub(crate) const CACHE_AGE_MAX: Duration = Duration::from_secs(15 * 60);
/// A list of members that is younger than this is hardly worth waiting for again.
pub(crate) const ROSTER_RECENT: Duration = Duration::from_secs(10);
/// How long a search waits for the successor of a recent list of members.
pub(crate) const RECENT_ROSTER_WAIT: Duration = Duration::from_millis(40);
/// The same for an older one, enough for a distant relay.
pub(crate) const OLD_ROSTER_WAIT: Duration = Duration::from_millis(500);
/// The servers that are asked at once.
pub(crate) const LISTINGS_MAX: usize = 64;
/// A slower server no longer counts towards that, so that dead ones hold up no others.
pub(crate) const LISTING_TURN: Duration = Duration::from_millis(500);
/// The servers of one host that are asked at once: half of the processes that it gives a caller.
pub(crate) const LISTINGS_PER_HOST_MAX: usize = 8;
/// The members of a tag that are asked for a service which none of their records has.
pub(crate) const SAMPLE_MAX: usize = 32;
/// The servers in one search. Those that are down are left out first.
pub(crate) const SERVERS_MAX: usize = 4_096;
/// The services that are read from a report, which is as many as a host can expose.
pub(crate) const REPORTED_MAX: usize = 256;
/// The size of one server's list. A larger one counts as a failure.
pub(crate) const LIST_BYTES_MAX: usize = 8 * 1_024 * 1_024;
/// The tools in a response of the local API. Further ones are only counted.
pub(crate) const RESPONSE_BYTES_MAX: usize = 10 * 1_024 * 1_024;
/// The length of a query, as for `find`.
pub(crate) const QUERY_BYTES_MAX: usize = 512;
/// The part of a description or of an error that is searched and shown.
pub(crate) const TEXT_CHARS_MAX: usize = 2_048;
/// A tool with a longer name is left out. MCP advises 128 characters.
pub(crate) const NAME_BYTES_MAX: usize = 512;

/// The sessions of one client. The oldest that it does not rely on is closed, or else the call fails.
pub(crate) const SESSIONS_MAX: usize = 256;
/// The sessions that one request tries, as long as it has certainly not run.
pub(crate) const ATTEMPTS_MAX: usize = 4;
/// After this many calls in a row were given up, their session may be stuck.
pub(crate) const ABANDONED_MAX: usize = 2;
/// The calls that arrive within this time of each other all hear of a lost session.
pub(crate) const REPORT_DELAY: Duration = Duration::from_millis(200);
/// How long a shared session outlasts its latest call.
pub(crate) const SESSION_IDLE_MAX: Duration = Duration::from_secs(15 * 60);
/// A session that takes longer over a ping or a list is busy with a call.
pub(crate) const BUSY_WAIT: Duration = Duration::from_secs(2);
/// The reports of progress that wait for a slow reader. Further ones are dropped.
pub(crate) const PROGRESS_QUEUE_MAX: usize = 256;

/// The tools that `find_tools` returns unless it is asked for more.
pub(crate) const FOUND_DEFAULT: u32 = 20;
/// How often it waits another second for servers that are starting, while it has found nothing.
pub(crate) const SEARCH_ROUNDS_MAX: usize = 20;
/// The most tools that it returns.
pub(crate) const FOUND_MAX: u32 = 100;
/// The servers that it names, and again those that have not answered.
pub(crate) const SERVERS_SHOWN_MAX: usize = 50;
/// The servers without an answer that it names beside the matches of a query.
pub(crate) const FAILURES_SHOWN_MAX: usize = 8;
/// The tools that come with their schema.
pub(crate) const DETAILED_MAX: usize = 5;
/// Their size with their servers' instructions, which keeps a result below 6 kB.
pub(crate) const DETAILED_BYTES_MAX: usize = 3_200;
/// The replicas that it names for each.
pub(crate) const HOSTS_SHOWN_MAX: usize = 8;
/// The tools or messages in one result, which a model has to read. The first may be larger.
pub(crate) const SHOWN_BYTES_MAX: usize = 40 * 1_024;
/// A larger schema is left out, even that of the first tool.
pub(crate) const SCHEMA_BYTES_MAX: usize = 128 * 1_024;
/// How long `send_message` waits for the receipt.
pub(crate) const RECEIPT_WAIT: Duration = Duration::from_secs(3);
/// The longest wait of `read_messages`.
pub(crate) const INBOX_WAIT_MAX: Duration = Duration::from_secs(300);
/// The questions of servers that wait for one client. A further one ends the oldest.
pub(crate) const QUESTIONS_MAX: usize = 256;
/// How often a stateless server may come back with questions about one request.
pub(crate) const QUESTION_ROUNDS_MAX: usize = 32;
/// The running requests of one entry. Further ones fail.
pub(crate) const REQUESTS_MAX: usize = 1_024;
/// The interval of comments on a silent event stream, which keep clients from timing out.
pub(crate) const KEEP_ALIVE_PERIOD: Duration = Duration::from_secs(15);

const _: () = assert!(LIST_BYTES_MAX < RESPONSE_BYTES_MAX);
const _: () = assert!(RESPONSE_BYTES_MAX < homing_api::BODY_BYTES_MAX);
