//! Parsing of command line, variables and config file. Expected errors are those of etcd 3.7.5, as
//! observed on a running server.

mod every_source;

use super::{flags::FLAGS, sources::Loaded, *};
use std::io::Write as _;

fn given(line: &str, variables: &[(&str, &str)]) -> Result<Loaded, EarlyExit> {
    let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    let variables: Vec<_> = variables
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect();
    load(&arguments, &variables)
}

fn config(line: &str) -> Config {
    given(line, &[])
        .unwrap_or_else(|stop| panic!("{line}: {stop:?}"))
        .config
}

/// Loads a configuration that must be refused, and returns the exit code and the message.
fn refused(line: &str, variables: &[(&str, &str)]) -> (i32, String) {
    match given(line, variables) {
        Ok(_) => panic!("{line} was accepted"),
        Err(EarlyExit::Print(text)) => (0, text),
        Err(EarlyExit::Usage(text)) => (2, text),
        Err(EarlyExit::Refuse { why, .. }) => (1, why.field.map_or(why.text, |(_, value)| value)),
    }
}

/// Existing command lines may contain any flag of a release, so all of those flags must still be
/// accepted. The test file lists each flag up to afb52450, with its default.
#[test]
fn no_released_flag_is_missing() {
    for line in include_str!("../testdata/flags-released.txt").lines() {
        let stop = load(&[format!("--{line}")], &[]).err();
        let is_known = !matches!(stop, Some(EarlyExit::Usage(_)));
        assert!(is_known, "--{line}: {stop:?}");
    }
}

#[test]
fn the_help_and_the_version_start_no_server() {
    let prints = |words: [&str; 2]| only_prints(&words.map(str::to_owned));
    assert!(prints(["--name=a", "-h"]) && prints(["--name=a", "--version"]));
    assert!(!prints(["--name", "--version"]) && !prints(["--config-file", "missing"]));
}

#[test]
fn settings_of_other_etcd_versions_are_accepted() {
    for (flag, has_warning) in [
        ("--logger=capnslog", true),
        ("--discovery-fallback=proxy", true),
        ("--experimental-snapshot-catch-up-entries=9", true),
        ("--next-cluster-version-compatible", true),
        ("--feature-gates=NonBlockingDefrag=true", false),
        ("--feature-gates=NonBlockingDefrag=false", true),
    ] {
        let notices = given(flag, &[]).unwrap().notices;
        let name = flag.split('=').next().unwrap();
        let is_named = notices.iter().any(|it| it.text.contains(name));
        assert_eq!(is_named, has_warning, "{flag}");
    }
}

#[test]
fn a_rotated_log_may_also_go_to_streams() {
    let line = |outputs| format!("--enable-log-rotation --log-outputs={outputs}");
    for outputs in ["stderr,a.log", "stdout,stderr", "systemd/journal"] {
        config(&line(outputs));
    }
    for outputs in ["stdout", "a.log,b.log", "stderr,a.log,b.log"] {
        assert_eq!(refused(&line(outputs), &[]).0, 1, "{outputs}");
    }
}

#[test]
fn a_file_with_which_etcd_3_5_never_compacted_gets_a_warning() {
    let hourly = Some(AutoCompaction::Periodic(Duration::from_secs(3600)));
    for (mode, compaction, has_warning) in [
        ("auto-compaction-mode: periodic", hourly, false),
        ("auto-compaction-mode: ''", None, true),
        ("", hourly, true),
    ] {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        writeln!(file, "auto-compaction-retention: '1'\n{mode}").unwrap();
        let loaded = given(&format!("--config-file={}", file.path().display()), &[]).unwrap();
        assert_eq!(loaded.config.auto_compaction(), compaction, "{mode}");
        let mut texts = loaded.notices.iter().map(|it| &it.text);
        let is_named = texts.any(|it| it.contains("auto-compaction-mode"));
        assert_eq!(is_named, has_warning, "{mode}");
    }
    let loaded = given("--name=a --auto-compaction-retention=1", &[]).unwrap();
    assert!(loaded.notices.is_empty(), "{:?}", loaded.notices);
}

#[test]
fn flags_accept_go_syntax_variants() {
    for line in [
        "-name m1 --pre-vote=false",
        "--name=m1 -pre-vote=0",
        "--name m1 --pre-vote=F",
    ] {
        let config = config(line);
        assert_eq!(
            (config.name.as_str(), config.pre_vote),
            ("m1", false),
            "{line}"
        );
    }
    assert_eq!(config("--name m1").data_dir.to_str(), Some("m1.etcd"));
    assert!(config("--unsafe-no-fsync --name -m").unsafe_no_fsync);
}

#[test]
fn usage_errors_exit_with_code_2() {
    let table = [
        ("--nope", "flag provided but not defined: -nope"),
        (
            "--nmae=x",
            "flag provided but not defined: -nmae: did you mean --name?",
        ),
        ("--name", "flag needs an argument: -name"),
        (
            "--heartbeat-interval=x",
            "invalid value \"x\" for flag -heartbeat-interval: parse error: write a whole number of milliseconds",
        ),
        (
            "--max-txn-ops=-1",
            "invalid value \"-1\" for flag -max-txn-ops: parse error: write a whole number",
        ),
        (
            "--watch-progress-notify-interval=5",
            "invalid value \"5\" for flag -watch-progress-notify-interval: parse error: \
             write a duration such as 300ms, 90s or 1h30m",
        ),
        (
            "--pre-vote=maybe",
            "invalid boolean value \"maybe\" for -pre-vote: parse error: write true or false",
        ),
        (
            "--initial-cluster-state=foo",
            "invalid value \"foo\" for flag -initial-cluster-state: use new or existing",
        ),
        (
            "--listen-client-urls=nope",
            "invalid value \"nope\" for flag -listen-client-urls: URL scheme must be http, https, unix, or unixs: nope",
        ),
        (
            "--listen-client-urls=http://127.0.0.1",
            "invalid value \"http://127.0.0.1\" for flag -listen-client-urls: \
             URL address does not have the form \"host:port\": http://127.0.0.1",
        ),
        (
            "--advertise-client-urls=http://root:secret@${IP}:2379",
            "invalid value \"http://root:xxxxx@${IP}:2379\" for flag -advertise-client-urls: \
             parse \"http://root:xxxxx@${IP}:2379\": invalid character \"{\" in host name",
        ),
        (
            "--feature-gates=LeaseCheckpoint",
            "invalid value \"LeaseCheckpoint\" for flag -feature-gates: missing bool value for LeaseCheckpoint",
        ),
    ];
    for (line, text) in table {
        assert_eq!(refused(line, &[]), (2, text.to_owned()), "{line}");
    }
}

#[test]
fn inconsistent_flags_get_one_line_and_code_1() {
    let table = [
        (
            "--listen-client-urls=http://127.0.0.1:1",
            "--advertise-client-urls is required when --listen-client-urls is set explicitly",
        ),
        (
            "--listen-client-urls=http://example.com:1 --advertise-client-urls=http://example.com:1",
            "--listen-client-urls: expected IP in URL for binding (http://example.com:1)",
        ),
        (
            "--heartbeat-interval=0",
            "--heartbeat-interval must be >0 (set to 0ms)",
        ),
        (
            "--heartbeat-interval=500",
            "--election-timeout[1000ms] should be at least as 5 times as --heartbeat-interval[500ms]",
        ),
        (
            "--election-timeout=60000",
            "--election-timeout[60000ms] is too long, and should be set less than 50000ms",
        ),
        (
            "--log-format=xml",
            "--log-format: unknown log format: xml, supported values json, console",
        ),
        (
            "--auto-compaction-mode=foo",
            "--auto-compaction-mode: unknown auto-compaction-mode \"foo\": use periodic or revision",
        ),
        (
            "--auto-compaction-retention=x",
            "--auto-compaction-retention: error parsing CompactionRetention: time: invalid duration \"x\"",
        ),
        (
            "--discovery-token=a",
            "both --discovery-token and --discovery-endpoints must be set",
        ),
        (
            "--compact-hash-check-time=0s",
            "--compact-hash-check-time must be >0 (set to 0s)",
        ),
        (
            "--config-file=/nope",
            "open /nope: no such file or directory",
        ),
        (
            "--pre-vote true",
            "\"true\" is not a valid flag; `sternpost help` lists the commands",
        ),
        (
            "foo",
            "\"foo\" is not a valid flag; `sternpost help` lists the commands",
        ),
    ];
    for (line, text) in table {
        assert_eq!(refused(line, &[]), (1, text.to_owned()), "{line}");
    }
}

#[test]
fn inconsistent_log_outputs_get_one_line_and_code_1() {
    let table = [
        (
            "--log-outputs=default,stderr",
            "--log-outputs: multi logoutput for \"default\" is not supported yet",
        ),
        (
            "--enable-log-rotation --log-outputs=x --log-rotation-config-json={\"maxsize\":-1}",
            "--log-rotation-config-json: invalid log rotation config: maxsize must be a whole number, 0 or more",
        ),
        (
            "--enable-log-rotation",
            "--log-outputs requires a single file path when --enable-log-rotation is set",
        ),
    ];
    for (line, text) in table {
        assert_eq!(refused(line, &[]), (1, text.to_owned()), "{line}");
    }
}

#[test]
fn unusable_hosts_are_refused() {
    let table = [
        (
            "--advertise-client-urls=http://:2379",
            "--advertise-client-urls: unexpected empty host (http://:2379)",
        ),
        (
            "--initial-cluster=a=http://{{ip}}:1",
            "--initial-cluster: parse \"http://{{ip}}:1\": invalid character \"{\" in host name",
        ),
        (
            "--listen-peer-urls=http://root:secret@m1:2380",
            "--listen-peer-urls: expected IP in URL for binding (http://root:xxxxx@m1:2380)",
        ),
    ];
    for (line, text) in table {
        assert_eq!(refused(line, &[]), (1, text.to_owned()), "{line}");
    }
}

#[test]
fn inconsistent_tls_flags_are_refused() {
    let table = [
        (
            "--tls-min-version=TLS1.0",
            "--tls-min-version: unexpected TLS version \"TLS1.0\" (must be one of: TLS1.2, TLS1.3)",
        ),
        (
            "--tls-min-version=TLS1.3 --cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            "--cipher-suites: cipher suites cannot be configured when only TLS1.3 is enabled",
        ),
        (
            "--listen-client-urls=http://127.0.0.1:1 --advertise-client-urls=http://127.0.0.1:1 \
             --listen-client-http-urls=https://127.0.0.1:1",
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url https://127.0.0.1:1",
        ),
    ];
    for (line, text) in table {
        assert_eq!(refused(line, &[]), (1, text.to_owned()), "{line}");
    }
}

#[test]
fn local_address_is_the_first_usable_advertised_ip() {
    let urls = "--initial-advertise-peer-urls=http://127.0.0.1:1,http://m1:1,http://10.0.0.5:1";
    assert_eq!(config(urls).member_address(), None);
    let asked = config(&format!("{urls} --feature-gates=SetMemberLocalAddr=true"));
    assert_eq!(asked.member_address(), Some([10, 0, 0, 5].into()));
}

#[test]
fn a_setting_with_fixed_values_names_them_in_its_refusal() {
    let mut refusals = 0;
    for flag in crate::flags::FLAGS.iter() {
        let values: Vec<&str> = flag.placeholder.split('|').collect();
        let is_word = |value: &&str| {
            value.starts_with(char::is_alphabetic) && value.chars().all(char::is_alphanumeric)
        };
        // As in etcd, `--metrics` accepts any word.
        if values.len() > 1 && values.iter().all(is_word) && flag.name != "metrics" {
            let (_, why) = refused(&format!("--{}=other", flag.name), &[]);
            assert!(values.iter().all(|it| why.contains(it)), "{why}");
            refusals += 1;
        }
    }
    assert!(refusals > 7);
}

#[test]
fn check_config_flag_sets_check_only() {
    assert!(given("--check-config --name m1", &[]).unwrap().check_only);
    assert!(!given("--check-config=false", &[]).unwrap().check_only);
}

#[test]
fn unknown_keys_of_a_file_are_named() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    let text = "nmae: m1\nclient-transport-security:\nexperimental-initial-corrupt-check: true\n\
                experimental-watch-progress-notify-interval: 5000000000\npeer-transport-security:\n  cert: x\n";
    file.write_all(text.as_bytes()).unwrap();
    let loaded = given(&format!("--config-file={}", file.path().display()), &[]).unwrap();
    let texts: Vec<&str> = (loaded.notices.iter())
        .map(|notice| notice.text.as_str())
        .filter(|text| text.contains("unknown key"))
        .collect();
    let unknown = "the configuration file has an unknown key, which has no effect: ";
    let expected = [
        "nmae (name?)",
        "peer-transport-security.cert (peer-transport-security.cert-file?)",
    ];
    assert_eq!(texts, expected.map(|key| format!("{unknown}{key}")));
    let config = loaded.config;
    assert!(config.feature_gates.enabled("InitialCorruptCheck"));
    assert_eq!(config.progress_notify_interval(), Duration::from_secs(5));
}

#[test]
fn a_leader_priority_may_be_negative_in_each_source() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    writeln!(file, "sternpost-leader-priority: -1").unwrap();
    let variable = [("ETCD_STERNPOST_LEADER_PRIORITY", "-1")];
    for config in [
        config("--sternpost-leader-priority -1"),
        config(&format!("--config-file={}", file.path().display())),
        given("", &variable).unwrap().config,
    ] {
        assert_eq!(config.sternpost_leader_priority, -1);
    }
}

#[test]
fn variables_set_flags_and_never_shadow_them() {
    let variables = [
        ("ETCD_NAME", "m2"),
        ("ETCD_SOCKET_REUSE_PORT", "true"),
        ("PATH", "/bin"),
    ];
    let config = given("", &variables).unwrap().config;
    assert_eq!(
        (config.name.as_str(), config.socket_reuse_port),
        ("m2", true)
    );
    assert_eq!(refused("--name=a", &variables), (1, "ETCD_NAME".to_owned()));
    assert_eq!(
        refused("", &[("ETCD_HEARTBEAT_INTERVAL", "x")]),
        (
            1,
            "invalid value \"x\" for ETCD_HEARTBEAT_INTERVAL: parse error: write a whole number of milliseconds".to_owned()
        )
    );
}

#[test]
fn empty_and_unknown_variables_only_warn() {
    let loaded = given(
        "--name m1",
        &[("ETCD_NAME", ""), ("ETCD_NOPE", "x"), ("ETCD_VERSION", "1")],
    )
    .unwrap();
    let shown: Vec<_> = loaded
        .notices
        .iter()
        .filter_map(|notice| notice.field.clone())
        .collect();
    assert_eq!(
        shown,
        [
            ("environment-variable", "ETCD_NAME=".to_owned()),
            ("environment-variable", "ETCD_NOPE=x".to_owned()),
            ("key", "ETCD_VERSION".to_owned()),
        ]
    );
}

#[test]
fn deprecated_flags_set_their_successors() {
    let line = "--experimental-watch-progress-notify-interval=5s --experimental-initial-corrupt-check \
                --experimental-enable-lease-checkpoint=false --enable-v2 --name m1";
    let loaded = given(line, &[]).unwrap();
    assert_eq!(
        loaded.config.watch_progress_notify_interval,
        Duration::from_secs(5)
    );
    assert!(loaded.config.feature_gates.enabled("InitialCorruptCheck"));
    assert!(!loaded.config.feature_gates.enabled("LeaseCheckpoint"));
    assert_eq!(loaded.notices.len(), 4, "{:?}", loaded.notices);
}

/// Most flags that etcd has removed are ignored with a warning. But if `--discovery` were ignored,
/// three members would bootstrap three separate clusters. If `--proxy=on` were ignored, a proxy
/// would become a member.
#[test]
fn removed_discovery_and_proxy_flags_are_refused() {
    let discovery = "discovery: did you mean --discovery-token?";
    for (line, name) in [
        ("--discovery=http://10.0.0.9:1/token", discovery),
        ("--discovery http://10.0.0.9:1/token", discovery),
        ("--proxy=on", "proxy"),
    ] {
        let text = format!("flag provided but not defined: -{name}");
        assert_eq!(refused(line, &[]), (2, text), "{line}");
    }
    config("--discovery= --proxy=off");
}

#[test]
fn v2_bootstrap_in_a_variable_or_a_file_is_remembered() {
    for (name, value, expected) in [
        ("discovery", "http://10.0.0.9:1/token", Some("discovery")),
        ("proxy", "on", Some("proxy")),
        ("proxy", "off", None),
        ("proxy", "", None),
        ("discovery-proxy", "http://10.0.0.9:1", None),
    ] {
        let variable = format!("ETCD_{}", name.to_uppercase().replace('-', "_"));
        let by_variable = given("", &[(variable.as_str(), value)]).unwrap().config;
        let mut file = tempfile::NamedTempFile::new().unwrap();
        writeln!(file, "{name}: '{value}'").unwrap();
        let by_file = config(&format!("--config-file={}", file.path().display()));
        for config in [by_variable, by_file] {
            assert_eq!(config.v2_bootstrap_setting(), expected, "{name}={value}");
        }
    }
}

#[test]
fn empty_values_keep_the_defaults() {
    let config = config(
        "--discovery-srv= --initial-cluster=default=http://localhost:2380 --listen-client-urls= \
         --advertise-client-urls= --log-format= --log-level= --warning-unary-request-duration=0",
    );
    assert_eq!(
        join_urls(&config.listen_client_urls),
        "http://localhost:2379"
    );
    assert_eq!(
        config.warning_unary_request_duration,
        Duration::from_millis(300)
    );
}

#[test]
fn duplicate_urls_are_removed() {
    let urls = "http://127.0.0.1:1,HTTP://127.0.0.1:1";
    let config = config(&format!(
        "--listen-client-urls={urls} --advertise-client-urls={urls}"
    ));
    assert_eq!(join_urls(&config.listen_client_urls), "http://127.0.0.1:1");
    assert_eq!(config.advertise_client_urls.len(), 1);
}

#[test]
fn config_file_may_omit_advertise_client_urls() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    writeln!(file, "listen-client-urls: http://0.0.0.0:7").unwrap();
    let mut config = config(&format!("--config-file={}", file.path().display()));
    assert_eq!(
        join_urls(&config.advertise_client_urls),
        "http://localhost:2379"
    );
    // The member listens on 0.0.0.0, so it advertises an address that others can reach.
    config.replace_localhost([10, 0, 0, 5].into());
    assert_eq!(
        join_urls(&config.advertise_client_urls),
        "http://10.0.0.5:7"
    );
    assert_eq!(
        join_urls(&config.initial_advertise_peer_urls),
        "http://localhost:2380"
    );
}

#[test]
fn initial_cluster_uses_the_advertised_address() {
    let mut config = config("--name=m1 --listen-peer-urls=http://0.0.0.0:7");
    config.replace_localhost([10, 0, 0, 5].into());
    let own = urls_of(&config.initial_cluster, "m1");
    assert_eq!(join_urls(&own), "http://10.0.0.5:7");
    assert_eq!(own, config.initial_advertise_peer_urls);
}

#[test]
fn a_file_replaces_etcds_flags_and_variables() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    writeln!(
        file,
        "name: from-file\nheartbeat-interval: 200\nelection-timeout: 2000\nwatch-progress-notify-interval: 5000000000\n\
         socket-options:\n  reuse-port: true\nlog-outputs: [stdout]\nquota-backend-bytes: 8589934592\n\
         auto-compaction-retention: \"1\"\nwarning-apply-duration: 1s\nno-such-key: 1\nclient-transport-security:\n  cert-file:\n"
    )
    .unwrap();
    let line = format!(
        "--config-file {} --name ignored --max-txn-ops=7",
        file.path().display()
    );
    let loaded = given(&line, &[("ETCD_MAX_TXN_OPS", "9")]).unwrap();
    let config = loaded.config;
    assert_eq!(
        (config.name.as_str(), config.max_txn_ops),
        ("from-file", 128)
    );
    assert_eq!(config.heartbeat_interval, Duration::from_millis(200));
    assert_eq!(
        config.watch_progress_notify_interval,
        Duration::from_secs(5)
    );
    assert_eq!(config.warning_apply_duration, Duration::from_secs(1));
    assert_eq!(
        (config.log_outputs[0].as_str(), config.socket_reuse_port),
        ("stdout", true)
    );
    assert_eq!(config.effective_quota_bytes(), Some(8 << 30));
    assert_eq!(
        config.auto_compaction(),
        Some(AutoCompaction::Periodic(Duration::from_secs(3600)))
    );
    let variable = [("ETCD_CONFIG_FILE", file.path().to_str().unwrap())];
    // An empty `--config-file` names no file, so the environment variable applies.
    for line in ["", "--config-file="] {
        assert_eq!(given(line, &variable).unwrap().config.name, "from-file");
        assert_eq!(given(line, &[]).unwrap().config.name, "default");
    }
}

#[test]
fn help_lists_every_flag_and_version_matches_etcd() {
    let (code, text) = refused("--help", &[]);
    assert_eq!(code, 0);
    for flag in FLAGS.iter() {
        assert!(
            text.contains(&format!("  --{} ", flag.name)),
            "{}",
            flag.name
        );
    }
    assert!(
        refused("--version", &[])
            .1
            .starts_with("etcd Version: 3.7.5\n")
    );
    assert!(given("--version=false --name m1", &[]).is_ok());
}

#[test]
fn defaults_match_etcd() {
    let config = Config::default();
    assert_eq!(config.data_dir.to_str(), Some("default.etcd"));
    assert_eq!(config.initial_cluster[0].name, "default");
    assert_eq!(config.effective_quota_bytes(), Some(2 << 30));
    assert_eq!(config.request_timeout(), Duration::from_secs(7));
    assert_eq!(config.progress_notify_interval(), Duration::from_secs(600));
    assert_eq!(config.auto_compaction(), None);
}

#[test]
fn every_flag_sets_its_field() {
    for flag in FLAGS.iter() {
        let mut config = Config::bare();
        assert_eq!(
            config.set(&flag.name, flag.default),
            Some(Ok(())),
            "{}",
            flag.name
        );
        assert_eq!(config, Config::bare(), "{}", flag.name);
    }
    assert!(Config::bare().set("no-such-flag", "").is_none());
}

#[test]
fn retention_depends_on_the_mode() {
    let mut config = Config {
        auto_compaction_retention: Retention::Count(2),
        ..Config::default()
    };
    assert_eq!(
        config.auto_compaction(),
        Some(AutoCompaction::Periodic(Duration::from_secs(7200)))
    );
    config.auto_compaction_mode = AutoCompactionMode::Revision;
    assert_eq!(config.auto_compaction(), Some(AutoCompaction::Revision(2)));
}

#[test]
fn a_negative_quota_is_no_quota() {
    let config = Config {
        quota_backend_bytes: -1,
        ..Config::default()
    };
    assert_eq!(config.effective_quota_bytes(), None);
}

#[test]
fn the_default_peer_ca_counts_only_if_it_exists_and_no_other_is_set() {
    let ca = |flags: &str| {
        config(&format!("--sternpost-peer-default-ca-file {flags}")).peer_trusted_ca_file
    };
    assert_eq!(ca("Cargo.toml").to_str(), Some("Cargo.toml"));
    assert_eq!(ca("missing").to_str(), Some(""));
    assert_eq!(
        ca("Cargo.toml --peer-trusted-ca-file own").to_str(),
        Some("own")
    );
}
