//! `limit`: sets, lists and removes the rules that limit clients and prefixes.

use crate::{
    backup::runtime,
    failure::Failure,
    print::{self, Field, length},
    progress::waiting,
    remote::ClusterFlags,
};
use anyhow::ensure;
use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use serde_json::Value;
use std::{ffi::OsString, os::unix::ffi::OsStringExt as _, time::Duration};
use sternpost_config::{parse_bytes, parse_period};
use sternpost_inspect::rules::{kind_name, resolve};
use sternpost_process::text::escape;
use sternpost_proto::sternpostpb::{
    ChangeLimitsRequest, LimitRule, LimitsResponse, limit_rule::Kind,
};

const KINDS: [Kind; 4] = [
    Kind::Writes,
    Kind::ReadBytes,
    Kind::QuotaBytes,
    Kind::QuotaKeys,
];

/// Slow a client or a prefix down, or give a prefix a quota
///
/// The rules are stored in the cluster. This command needs the role root if authentication is
/// enabled, and no rule slows it down. `top` shows who causes a load.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} limit set --client user:ann --writes 100 --for 1h
  {bin} limit list
  {bin} limit remove --client user:ann")]
pub struct Limit {
    /// The command; without one, the help text is printed.
    #[command(subcommand)]
    pub command: Option<LimitCommand>,
}

#[derive(Debug, Subcommand)]
pub enum LimitCommand {
    Set(Set),
    List(List),
    Remove(Remove),
}

#[derive(Args, Debug)]
#[group(required = true, multiple = true)]
struct Target {
    /// user:NAME, cert:COMMON_NAME, an IP address, or unix
    #[arg(long)]
    client: Option<String>,
    /// The beginning of the keys, such as /registry/events/
    #[arg(long)]
    prefix: Option<OsString>,
}

/// Set rules, or change their limits
///
/// A request that exceeds a rate waits. Each member enforces the rate separately, so a client that
/// uses three members gets three times the rate. A write that would grow a prefix beyond its quota
/// fails with ResourceExhausted. Deletions still succeed, and so do conditional updates within a
/// margin. A rule set with --warn or --for doesn't remove an existing permanent rule.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("limits").required(true).multiple(true))]
#[command(after_help = "\
Examples:
  {bin} limit set --client 10.0.0.7 --writes 100 --for 1h
  {bin} limit set --client cert:kube-apiserver --prefix /registry/pods/ --read-bytes 20MiB
  {bin} limit set --prefix /registry/events/ --quota-bytes 500MiB --quota-keys 200000 --warn")]
pub struct Set {
    #[command(flatten)]
    target: Target,
    /// Writes per second: puts, deletions, lease grants and lease revocations
    #[arg(long, group = "limits", value_name = "NUMBER")]
    writes: Option<u64>,
    /// Bytes that ranges return per second; watches don't count
    #[arg(long, group = "limits", value_name = "SIZE", value_parser = size)]
    read_bytes: Option<u64>,
    /// Total size of the current keys and values with the prefix; old revisions don't count
    #[arg(long, group = "limits", value_name = "SIZE", value_parser = size)]
    quota_bytes: Option<u64>,
    /// Number of current keys with the prefix
    #[arg(long, group = "limits", value_name = "NUMBER")]
    quota_keys: Option<u64>,
    /// How long these rates apply, such as 30m or 1d. Afterwards, any permanent rates apply again
    /// [default: forever]
    #[arg(long = "for", value_name = "DURATION", value_parser = lifetime)]
    lifetime: Option<Duration>,
    /// Don't enforce the rules, but report when they are exceeded. Rates are reported in the log,
    /// quotas by `doctor`, and both in the metrics
    #[arg(long)]
    warn: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

/// List the rules, and how much of each quota is used
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} limit list
  {bin} limit list -w json")]
pub struct List {
    #[command(flatten)]
    cluster: ClusterFlags,
}

/// Remove the rules with exactly this client and prefix
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} limit remove --client 10.0.0.7
  {bin} limit remove --client 10.0.0.7 --only temporary
  {bin} limit remove --prefix /registry/events/ --kind quota-keys")]
pub struct Remove {
    #[command(flatten)]
    target: Target,
    /// Remove only the rules of this kind: writes, read-bytes, quota-bytes or quota-keys
    #[arg(long, value_parser = kind)]
    kind: Option<Kind>,
    /// Remove only these rules
    #[arg(long, value_enum, value_name = "RULES")]
    only: Option<Layer>,
    #[command(flatten)]
    cluster: ClusterFlags,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Layer {
    /// Set without --for and --warn
    Permanent,
    /// Set with --for
    Temporary,
    /// Set with --warn
    Warning,
}

fn lifetime(text: &str) -> Result<Duration, &'static str> {
    match parse_period(text)? {
        Duration::ZERO => Err(
            "the rule would expire at once: omit --for to keep it forever, or end a rule with `limit remove`",
        ),
        time => Ok(time),
    }
}

fn size(text: &str) -> Result<u64, &'static str> {
    parse_bytes(text).ok_or("it must be a size such as 500MiB or 2GB")
}

fn kind(text: &str) -> Result<Kind, &'static str> {
    let found = KINDS.into_iter().find(|kind| kind_name(*kind) == text);
    found.ok_or("it must be writes, read-bytes, quota-bytes or quota-keys")
}

impl Target {
    fn rule(&self, kind: Kind) -> LimitRule {
        LimitRule {
            kind: kind.into(),
            client: self.client.clone().unwrap_or_default(),
            prefix: self.prefix.clone().unwrap_or_default().into_vec().into(),
            ..LimitRule::default()
        }
    }
}

/// Refuses a name that has a stray space or line end, because its rule would match no client.
/// `limit remove` accepts such names, so that existing rules can be removed.
fn check_client(client: &str) -> Result<(), Failure> {
    match client.split_once(':') {
        Some((_, name)) if name != name.trim() => Err(Failure::Arguments(format!(
            "--client: the name {name:?} begins or ends with a space or a line end: remove that character"
        ))),
        _ => Ok(()),
    }
}

impl Set {
    fn request(&self) -> Result<ChangeLimitsRequest, Failure> {
        check_client(self.target.client.as_deref().unwrap_or_default())?;
        let limits = [
            self.writes,
            self.read_bytes,
            self.quota_bytes,
            self.quota_keys,
        ];
        let rules = KINDS.into_iter().zip(limits).filter_map(|(kind, limit)| {
            Some(LimitRule {
                limit: limit?,
                only_warns: self.warn,
                ..self.target.rule(kind)
            })
        });
        Ok(ChangeLimitsRequest {
            set: rules.collect(),
            lifetime_millis: self.lifetime.map_or(0, |it| it.as_millis().max(1) as u64),
            ..ChangeLimitsRequest::default()
        })
    }
}

impl Remove {
    fn request(&self) -> ChangeLimitsRequest {
        ChangeLimitsRequest {
            removed: vec![self.target.rule(self.kind.unwrap_or(Kind::Unknown))],
            ..ChangeLimitsRequest::default()
        }
    }
}

impl Layer {
    /// Narrows a removal to the existing rules of this layer. Fails if there are none.
    fn narrow(self, request: &mut ChangeLimitsRequest, rules: &[LimitRule]) -> anyhow::Result<()> {
        let [mut removed, _] = resolve(request, rules, 0)?;
        removed.retain(|rule| match self {
            Self::Permanent => rule.expires_unix_millis == 0 && !rule.only_warns,
            Self::Temporary => rule.expires_unix_millis != 0,
            Self::Warning => rule.only_warns,
        });
        ensure!(
            !removed.is_empty(),
            "no rule of this client and prefix matches --only: `sternpost limit list` shows the rules"
        );
        (request.removed, request.removes_exactly) = (removed, true);
        Ok(())
    }
}

impl LimitCommand {
    /// Every command prints the rules that are in force afterwards.
    pub fn run(&self, form: &str) -> Result<String, Failure> {
        print::check(form)?;
        let (flags, mut change) = match self {
            Self::Set(set) => (&set.cluster, Some(set.request()?)),
            Self::List(list) => (&list.cluster, None),
            Self::Remove(remove) => (&remove.cluster, Some(remove.request())),
        };
        let asked = async {
            let cluster = flags.open()?;
            let endpoints = cluster.endpoints();
            if let (Self::Remove(remove), Some(change)) = (self, &mut change)
                && let Some(layer) = remove.only
            {
                let current = endpoints.ask(async |it| it.limits(None).await).await?;
                layer.narrow(change, &current.rules)?;
            }
            endpoints
                .ask(async |it| it.limits(change.clone()).await)
                .await
        };
        let limits =
            runtime().and_then(|it| it.block_on(waiting("waiting for the cluster", asked)));
        let limits = limits.map_err(Failure::work)?;
        let rows = Vec::from_iter(limits.rules.iter().map(|rule| fields(rule, &limits)));
        match form {
            "simple" if rows.is_empty() => Ok("no rules\n".to_owned()),
            "simple" => print::rows("table", &rows),
            _ => print::rows(form, &rows),
        }
    }
}

fn fields(rule: &LimitRule, limits: &LimitsResponse) -> Vec<Field> {
    let field = |(name, column, key), display: Option<String>, value: Value| Field {
        column,
        name,
        key,
        display: display.unwrap_or_else(|| "-".to_owned()),
        value,
    };
    let text =
        |names, text: String| field(names, (!text.is_empty()).then(|| text.clone()), text.into());
    let amount = |number: u64| match rule.kind() {
        Kind::ReadBytes | Kind::QuotaBytes => length(number),
        _ => number.to_string(),
    };
    let size = limits.sizes.iter().find(|it| it.prefix == rule.prefix);
    let used = match rule.kind() {
        Kind::QuotaBytes => size.map(|it| it.bytes),
        Kind::QuotaKeys => size.map(|it| it.keys),
        _ => None,
    };
    let secs = (rule.expires_unix_millis != 0)
        .then(|| (rule.expires_unix_millis - limits.unix_millis) / 1000);
    let mode = if rule.only_warns { "warn" } else { "enforce" };
    vec![
        text(
            ("Client", "client", "client"),
            escape(rule.client.as_bytes()),
        ),
        text(("Prefix", "prefix", "prefix"), escape(&rule.prefix)),
        text(("Kind", "kind", "kind"), kind_name(rule.kind()).to_owned()),
        field(
            ("Limit", "limit", "limit"),
            Some(amount(rule.limit)),
            rule.limit.into(),
        ),
        field(("Used", "used", "used"), used.map(amount), used.into()),
        text(("Mode", "mode", "mode"), mode.to_owned()),
        field(
            ("ExpiresIn", "expires in", "expiresInSeconds"),
            secs.map(|it| format!("{it}s")),
            secs.into(),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_a_stray_space_or_line_end_is_refused() {
        for client in ["user: ann", "user:ann\r", "cert:api\n"] {
            assert!(check_client(client).is_err(), "{client:?}");
        }
        for client in ["user:ann", "cert:Ann Lee", "::1", "unix", ""] {
            assert_eq!(check_client(client), Ok(()), "{client}");
        }
    }
}
