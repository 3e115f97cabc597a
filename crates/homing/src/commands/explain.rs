//! `homing explain`: says step by step why a call does or does not work.

use clap::Args;
use homing_api::explain::{ExplainRequest, ExplainedStep, Explanation, StepState};
use homing_api::{ApiError, Code, HOMING};

use super::{OK, Outcome};
use crate::session::Session;

/// Explain why a call does or does not work
#[derive(Debug, Args)]
#[command(override_usage = "homing explain [OPTIONS] [FROM] <PEER/SERVICE>", after_help = help_text!("explain"))]
pub(crate) struct ExplainArgs {
    /// The caller, unless that is this agent: a name, address or node ID
    #[arg(value_name = "FROM")]
    from: String,
    /// The agent that is called, or tag:TAG; then its port or service
    #[arg(value_name = "PEER/SERVICE")]
    to: Option<String>,
    /// The service, if it is not given after a slash
    service: Option<String>,
    /// Check a call of this MCP tool
    #[arg(long, value_name = "NAME")]
    tool: Option<String>,
    /// Check an HTTP request with this method [default: GET, or POST for a tool]
    #[arg(long)]
    method: Option<String>,
    /// Check an HTTP request for this path [default: /]
    #[arg(long)]
    path: Option<String>,
    /// Look up the names in this fleet
    #[arg(long, value_name = "FLEET")]
    fleet: Option<String>,
}

pub(crate) async fn run(session: &Session, args: ExplainArgs) -> Outcome {
    let words = [Some(&args.from), args.to.as_ref(), args.service.as_ref()];
    let words: Vec<_> = words.into_iter().flatten().flat_map(|word| word.split('/')).collect();
    let mut request = match words[..] {
        [to, service, tool] if args.from.contains('/') => {
            return Err(ApiError::new(Code::Usage, format!("unexpected argument {tool}"))
                .hint(format!("for a tool: {HOMING} explain {to}/{service} --tool {tool}")));
        }
        [to, service] => ExplainRequest::new("self", to, service),
        [from, to, service] => ExplainRequest::new(from, to, service),
        _ => {
            let hint = format!("{HOMING} explain PEER/SERVICE");
            return Err(ApiError::new(Code::Usage, "expected a peer and its service").hint(hint));
        }
    };
    (request.tool, request.fleet) = (args.tool, args.fleet);
    (request.method, request.path) = (args.method, args.path);
    let explanation = session.client()?.explain(&request).await?;
    let names = || in_state(&explanation, StepState::Failed).map(|it| it.step.clone()).collect();
    session.out.result(&explanation, names, || text(session, &explanation));
    Ok(if explanation.works { OK } else { Code::Internal.exit() })
}

fn in_state(explanation: &Explanation, state: StepState) -> impl Iterator<Item = &ExplainedStep> {
    explanation.steps.iter().filter(move |step| step.state == state)
}

fn text(session: &Session, explanation: &Explanation) -> String {
    let mut text = String::new();
    for ExplainedStep { step, state, detail, .. } in &explanation.steps {
        let mark = match state {
            StepState::Ok => session.out.good("✓"),
            StepState::Failed => "✗".to_owned(),
            StepState::Unknown => "?".to_owned(),
        };
        text.push_str(&format!("{mark} {step:<10}  {}\n", detail.replace('\n', " ")));
    }
    let failed = in_state(explanation, StepState::Failed).next();
    let unknown = || in_state(explanation, StepState::Unknown);
    text.push_str(&match (failed, unknown().next()) {
        (Some(failed), _) => format!("the call fails at: {}\n", failed.step),
        (None, Some(_)) => "nothing failed, but not everything could be checked\n".to_owned(),
        (None, None) => "nothing is in the way\n".to_owned(),
    });
    let mut next = failed.into_iter().chain(unknown()).chain(&explanation.steps);
    if let Some(hint) = next.find_map(|step| step.hint.as_ref()) {
        text.push_str(&format!("  try: {hint}\n"));
    }
    text
}
