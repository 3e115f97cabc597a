//! `homing service install`: writes a unit, saves the agent's settings and hands it to systemd.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use homing_api::hint::shell_path;
use homing_api::{ApiError, Code, HOMING};
use homing_home::config::{Origin, Settings, outbound};
use homing_home::home::Home;
use homing_http::{VARIABLES, Variables};
use homing_os::systemd::UNIT_VARIABLE;
use serde_json::json;
use sha2::{Digest, Sha256};

use super::activation::{Files, activate};
use super::plist::{self, Plist};
use super::systemctl::{self, HEADER, Scope, Unit};
use super::target::{self, Role, Selection, Target};
use super::unit_file::{self, UnitFile, escape};
use super::{Report, launchd, usage};
use crate::commands::expose_flags::ExposeFlags;
use crate::commands::last_start::LastStart;
use crate::commands::program_path::{self, Fallback};
use crate::commands::start::StartArgs;
use crate::commands::{OK, Outcome, config, launch, registry, relay, restart};
use crate::output;
use crate::session::{Session, api_error};

/// Variables that affect the agent or its exposed commands, besides settings and proxy variables.
const COPIED_VARIABLES: [&str; 2] = ["PATH", "HOMING_SOCKET"];

/// Start this agent from a unit, now and at every boot
#[derive(Debug, Args)]
#[command(
    about = "Start this agent from a unit, now and at every boot",
    after_help = help_text!("service-install")
)]
pub(super) struct InstallArgs {
    /// Print the unit and change nothing
    #[arg(long, global = true)]
    print: bool,
    /// Enable the unit without starting it, for example in a machine image
    #[arg(long, global = true)]
    no_start: bool,
    /// Have systemd supply the key (identity=FILE) or a fleet invitation (join=FILE); a FILE ending
    /// in .cred is decrypted
    #[arg(long, global = true, value_name = "NAME=FILE", value_parser = credential)]
    credential: Vec<(String, PathBuf)>,
    /// Let the unit and its exposed commands write to this directory; may be repeated
    #[arg(long, global = true, value_name = "DIR")]
    writable: Vec<PathBuf>,
    /// Give the unit and its exposed commands all the permissions of its account
    #[arg(long, global = true)]
    no_sandbox: bool,
    /// Print the template homing@.service, which runs the agent in ~/.homing-NAME as homing@NAME
    #[arg(long, requires = "print")]
    template: bool,
    #[command(flatten)]
    start: StartArgs,
    #[command(subcommand)]
    role: Option<RoleArgs>,
}

#[derive(Debug, Subcommand)]
enum RoleArgs {
    /// Install a relay, with the flags of `homing relay serve`
    #[command(after_help = help_text!("service-install-relay"))]
    Relay(relay::ServeArgs),
    /// Install a registry, with the flags of `homing registry serve`
    #[command(after_help = help_text!("service-install-registry"))]
    Registry(registry::ServeArgs),
}

fn credential(text: &str) -> Result<(String, PathBuf), String> {
    match text.split_once('=') {
        Some((name @ ("identity" | "join"), file)) if !file.is_empty() => {
            Ok((name.into(), file.into()))
        }
        _ => Err("expected identity=FILE or join=FILE".into()),
    }
}

pub(super) async fn run(session: &Session, selection: &Selection, args: &InstallArgs) -> Outcome {
    check_credentials(session, args)?;
    check_supported(args)?;

    let (role, role_settings) = match &args.role {
        None => (Role::Agent, Vec::new()),
        Some(RoleArgs::Relay(flags)) => (Role::Relay, relay::settings(flags)),
        Some(RoleArgs::Registry(flags)) => (Role::Registry, registry::settings(flags)),
    };
    args.start.owner.refuse("a service runs until it is stopped")?;
    let mut flags = args.start.clone();
    flags.set.extend(role_settings);
    match &args.role {
        Some(RoleArgs::Registry(registry)) => flags.join.adopt(&registry.join),
        Some(RoleArgs::Relay(relay)) => flags.join.adopt(&relay.join),
        None => {}
    }

    let target = Target::select(session, selection, role)?;
    let mut home = Home::locate(Some(target.home.clone())).map_err(api_error)?;
    if session.identity_given {
        home = home.with_identity(session.home.identity());
    }
    let session = &session.with_home(home);

    let mut variables = Variables::of_process();
    if !args.print {
        check(&target, args)?;
        adopt_settings(session, &target.unit, &mut flags).await?;
        if !flags.reset {
            variables = variables.or_saved(previous_variables(session).await?);
        }
    }

    let layers = config::with_flags(session, &flags.settings())?;
    let tun = Settings::parse(&layers).map_err(api_error)?.tun.enabled;
    let services = ExposeFlags::parse(&flags)?;
    if !args.print && !args.no_start {
        services.checked()?;
        homing_node::preflight::check_declared(&layers).map_err(api_error)?;
    }

    let files = match launchd::is_used() {
        true => render_job(session, &target, role, args, tun)?,
        false => render(session, &target, role, args, tun)?,
    };

    if args.print {
        let part = |(path, text): (&PathBuf, &String)| match launchd::is_used() {
            // Nothing may precede the start of an XML document.
            true => text.clone(),
            false => format!("# {}\n{text}", path.display()),
        };
        let parts: Vec<_> = files.iter().map(part).collect();
        let result = json!({"schema": "homing.service_files/v1", "files": files});
        session.out.value(&result, parts.join("\n").trim_end());
        if !flags.settings().is_empty() || flags.services().is_some() {
            output::inform(
                "note: the unit does not contain these flags; to save them, install without --print",
            );
        }
        return Ok(OK);
    }

    let changed = activate(session, &target, &flags, &variables, &files, args.no_start).await?;
    let heading = if changed { "✓ unit installed\n" } else { "unchanged: unit installed\n" };
    Report::read(&target, Some(changed)).await.print(session, heading);
    let exposes = session.home.services().exists() || !flags.expose.is_empty();
    advise(&target, role == Role::Agent && !args.no_sandbox && exposes);
    Ok(OK)
}

/// Fails if a credential has two sources, since each has one drop-in.
fn check_credentials(session: &Session, args: &InstallArgs) -> Result<(), ApiError> {
    for (at, (name, _)) in args.credential.iter().enumerate() {
        let other = if args.credential[..at].iter().any(|(earlier, _)| earlier == name) {
            format!("another --credential {name}")
        } else if name == "identity" && session.identity_given {
            "--identity".to_owned()
        } else {
            continue;
        };
        let message = format!("--credential {name} cannot be used with {other}");
        return Err(usage(message).hint("keep one of them"));
    }
    Ok(())
}

/// Fails if a flag asks for something that only systemd has.
fn check_supported(args: &InstallArgs) -> Result<(), ApiError> {
    let flags = [
        (!args.credential.is_empty(), "--credential", "use --identity FILE or --join FILE instead"),
        (!args.writable.is_empty(), "--writable", "omit it: a launchd job has no sandbox"),
        (args.template, "--template", "install each agent with --instance NAME"),
    ];
    match flags.into_iter().find(|(is_given, ..)| *is_given && launchd::is_used()) {
        Some((_, flag, hint)) => Err(usage(format!("{flag} needs systemd")).hint(hint)),
        None => Ok(()),
    }
}

/// Refuses an installation that cannot work or would displace another service.
fn check(target: &Target, args: &InstallArgs) -> Result<(), ApiError> {
    let Target { unit, home, .. } = target;
    if unit.scope == Scope::System && !nix::unistd::geteuid().is_root() {
        return Err(ApiError::new(
            Code::PermissionDenied,
            "only root can install a system service",
        )
        .hint("run the command with sudo"));
    }

    if let Some(other) = Unit::enabled_for(home).filter(|other| other != unit) {
        let message =
            format!("the {} service {} already runs this agent", other.scope.word(), other.name);
        return Err(
            ApiError::new(Code::AlreadyExists, message).hint(format!("{HOMING} service remove"))
        );
    }
    if let Some(other) = unit.home()
        && !unit.uses(home)
        && (unit.path().exists() || unit.is_enabled() || Home::at(&other).holder().is_some())
    {
        let message = format!("{} belongs to the agent in {}", unit.name, other.display());
        return Err(ApiError::new(Code::AlreadyExists, message).hint(format!(
            "choose another unit: add --home {} --instance NAME",
            shell_path(home)
        )));
    }

    let mut paths = args.credential.iter().map(|(_, file)| file).chain(&args.writable);
    match paths.find(|path| !args.no_start && !path.exists()) {
        Some(path) => {
            Err(ApiError::new(Code::NotFound, format!("{} does not exist", path.display()))
                .hint("check the path, or add --no-start if it will exist at the next boot"))
        }
        None => Ok(()),
    }
}

/// Adds the settings that a service would lose: variables, and a foreground daemon's flags.
async fn adopt_settings(
    session: &Session,
    unit: &Unit,
    flags: &mut StartArgs,
) -> Result<(), ApiError> {
    let given = flags.settings();
    for setting in config::with_flags(session, &given)?.settings() {
        let (Origin::Environment(_), Some(value)) = (setting.origin, setting.value) else {
            continue;
        };
        flags.set.push(match setting.key {
            "identity" => (setting.key, session.home.identity().display().to_string()),
            key => (key, value.to_string()),
        });
    }
    if let Some(info) = launch::running(session).await?
        && !unit.is_active().await
    {
        let inherited = restart::inherit(session, flags, &info).await?;
        flags.set.extend(restart::as_settings(&inherited));
    }
    Ok(())
}

/// Returns the proxy and certificate variables that the agent has used so far.
async fn previous_variables(session: &Session) -> Result<Variables, ApiError> {
    match launch::running(session).await? {
        Some(info) => {
            LastStart::of_daemon(session, &info).await?.effective_variables(&session.home)
        }
        None => outbound::saved(&session.home).map_err(api_error),
    }
}

fn render(
    session: &Session,
    target: &Target,
    role: Role,
    args: &InstallArgs,
    tun: bool,
) -> Result<Files, ApiError> {
    let scope = target.unit.scope;
    let (unit, home) = match args.template {
        true => (target::unit(role, Some(""), scope), escape(&target.home)? + "-%i"),
        false => (target.unit.clone(), escape(&target.home)?),
    };
    let copied = COPIED_VARIABLES.into_iter().chain(VARIABLES);
    let file = UnitFile {
        role,
        scope,
        program: escape(program(target, args)?)?,
        home,
        account: escape(&target.account.name)?,
        account_dir: target.account.dir.as_ref().and_then(|dir| escape(dir).ok()),
        environment: copied.filter_map(|name| copied_variable(name, args.print)).collect(),
        sandbox: !args.no_sandbox,
    };
    let mut files = Files::from([(unit.path(), file.render())]);

    // Drop-ins outlive a later `install` that does not repeat their flags.
    let mut drop_in = |name: &str, text: &str| {
        files.insert(unit.drop_in_dir().join(format!("{name}.conf")), format!("{HEADER}{text}"));
    };
    match (tun, scope) {
        (false, _) => {}
        (true, Scope::System) if file.sandbox => drop_in("tun", unit_file::TUN),
        (true, Scope::System) => drop_in("tun", "[Service]\nAmbientCapabilities=CAP_NET_ADMIN\n"),
        (true, Scope::User) => {
            return Err(usage("a user service cannot create a network interface")
                .hint(format!("sudo {HOMING} service install --tun")));
        }
    }

    let identity = session.identity_given.then(|| ("identity".to_owned(), session.home.identity()));
    for (name, path) in identity.iter().chain(&args.credential) {
        let path = absolute(path)?;
        let key =
            if path.ends_with(".cred") { "LoadCredentialEncrypted" } else { "LoadCredential" };
        drop_in(name, &format!("[Service]\n{key}={name}:{path}\n"));
    }

    let socket = session.home.socket().map_err(api_error)?;
    let socket_dir = socket.parent().filter(|dir| *dir != target.home);
    for dir in args.writable.iter().map(PathBuf::as_path).chain(socket_dir) {
        let dir = absolute(&systemctl::resolved(dir))?;
        // The name depends only on the path, so repeating a folder replaces its drop-in.
        let digest = data_encoding::HEXLOWER.encode(&Sha256::digest(&dir)[..4]);
        drop_in(
            &format!("writable-{digest}"),
            &format!("[Service]\n{}", unit_file::writable(&dir)),
        );
    }

    Ok(files)
}

fn render_job(
    session: &Session,
    target: &Target,
    role: Role,
    args: &InstallArgs,
    tun: bool,
) -> Result<Files, ApiError> {
    let Target { unit, home, account } = target;
    if tun {
        return Err(usage("TUN is available only on Linux")
            .hint(format!("{HOMING} service install --set tun.enabled=false")));
    }

    let program = program(target, args)?;
    let mut arguments = vec![program, "--home".into(), home.clone()];
    if session.identity_given {
        arguments.extend(["--identity".into(), systemctl::resolved(&session.home.identity())]);
    }
    let command = if role == Role::Agent { ["daemon", "run"] } else { [role.word(), "serve"] };
    arguments.extend(command.map(PathBuf::from));

    // Every user can read the file. Proxy variables are saved in the home directory instead.
    let mut environment =
        vec![(UNIT_VARIABLE, unit.name.clone()), (plist::HOME_VARIABLE, plist::escape(home)?)];
    for name in COPIED_VARIABLES {
        let value = std::env::var_os(name).filter(|value| !value.is_empty());
        environment.extend(value.map(plist::escape).transpose()?.map(|value| (name, value)));
    }

    let job = Plist {
        label: launchd::label(unit).to_owned(),
        arguments: arguments.iter().map(plist::escape).collect::<Result<_, _>>()?,
        account: (unit.scope == Scope::System).then_some(plist::escape(&account.name)?),
        environment,
        error_file: plist::escape(home.join(launchd::ERROR_FILE))?,
    };
    Ok(Files::from([(unit.path(), job.render())]))
}

fn program(target: &Target, args: &InstallArgs) -> Result<PathBuf, ApiError> {
    program_path::lasting(match target.unit.scope {
        _ if args.print => Fallback::Warn,
        Scope::User => Fallback::CopyForUser,
        Scope::System => Fallback::CopyForSystem,
    })
}

fn absolute(path: &Path) -> Result<String, ApiError> {
    escape(
        std::path::absolute(path).map_err(|error| usage(format!("{}: {error}", path.display())))?,
    )
}

fn copied_variable(name: &str, is_printed: bool) -> Option<String> {
    let value = std::env::var(name).ok().filter(|value| !value.is_empty())?;
    // Every user can read a unit.
    let has_password = name.to_ascii_uppercase().ends_with("PROXY") && value.contains('@');
    let assignment = escape(format!("{name}={value}")).ok().filter(|_| !has_password);
    // An installation also saves proxy variables in the home directory, where they stay private.
    if assignment.is_none() && (is_printed || !VARIABLES.contains(&name)) {
        output::inform(&format!(
            "warning: {name} was left out of the unit because it contains a password or special \
             characters; set it with EnvironmentFile= in `systemctl edit`"
        ));
    }
    assignment
}

fn advise(target: &Target, has_sandboxed_services: bool) {
    let (scope, user) = (target.unit.scope, &target.account.name);
    if launchd::is_used() {
        return advise_on_job(scope);
    }
    if !scope.is_running() {
        output::inform(&format!(
            "warning: the service was not started because systemd is not running here; to start \
             the agent now: {HOMING} up"
        ));
    }
    if scope == Scope::User && !Path::new("/var/lib/systemd/linger").join(user).exists() {
        output::inform(&format!(
            "warning: a user service runs only while you are logged in; to start it at boot: sudo \
             loginctl enable-linger {user}"
        ));
    }
    if has_sandboxed_services {
        output::inform(&format!(
            "note: most directories are read-only for exposed commands; to allow one: {HOMING} \
             service install --writable DIR"
        ));
    }
}

fn advise_on_job(scope: Scope) {
    if !scope.is_running() {
        output::inform(&format!(
            "warning: the service was not started because you are not logged in at this Mac; to \
             start the agent now: {HOMING} up"
        ));
    }
    if scope == Scope::User {
        output::inform(
            "warning: a user service runs only while you are logged in; to start the agent at \
             boot, remove the service and install it with sudo",
        );
        output::inform(
            "warning: macOS 15 and later may keep a user service from relays and peers on the \
             local network; allow homing under Privacy & Security > Local Network, or install the \
             service with sudo",
        );
    }
    output::inform(
        "note: there is no sandbox, so exposed commands can do all that the account can",
    );
}
