//! Tests the plans for the repository's Compose files and for invalid files.

use std::path::absolute;
use std::sync::LazyLock;

use super::*;
use crate::compose::file::Restart;
use crate::compose::interpolate::VariableUse;
use crate::compose::plan::{MountedPath, Plan, Unit};
use crate::compose::settings::Conflict;

fn environment(pairs: &[(&str, &str)]) -> Environment {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

const CLUSTER: &str = "/cluster";

fn repository() -> PathBuf {
    absolute(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")).expect("a path")
}

/// Returns the built-in topology for a user who has set these variables.
fn built_in(variables: &[(&str, &str)]) -> Topology {
    // Parsing the files takes far longer than the rest of a test.
    static LOADED: LazyLock<Topology> = LazyLock::new(|| {
        Topology::load(None, Path::new(CLUSTER), &environment(&[])).expect("well formed")
    });
    let topology = Topology { caller: environment(variables), ..LOADED.clone() };
    topology.interpolated().expect("well formed")
}

fn parse(text: &str) -> Topology {
    let document = Loader::new(&|_| Ok(text.to_owned())).load("./compose.yaml").expect(text);
    Topology::of_document("compose.yaml", document.into(), Path::new(CLUSTER), &environment(&[]))
        .expect(text)
}

fn profiles(names: &[&str]) -> Selection {
    Selection {
        names: names.iter().map(|name| (*name).to_owned()).collect(),
        ..Selection::default()
    }
}

fn plan_error(topology: &Topology, selection: &Selection) -> String {
    let plan = topology.plan(selection);
    format!("{:#}", plan.err().expect("an error"))
}

/// Returns all services except the console.
fn nodes(plan: &Plan) -> Vec<&Unit> {
    plan.units.iter().filter(|unit| unit.role.name != "console").collect()
}

/// Asserts that `CONSOLE_NODES` in the file has exactly these nodes, with their ports.
fn assert_console_lists_the_nodes(topology: &Topology, plan: &Plan) {
    let listed = topology.services["console"].environment[CONSOLE_NODES].as_str();
    let entry = |node: &str| {
        let (service, address) = node.split_once('=').expect("an entry");
        format!("{service} {}", address.rsplit(':').next().expect("a port"))
    };
    let expected = |unit: &Unit| format!("{} {}", unit.service, unit.address.port());
    let listed: BTreeSet<_> = names(listed).iter().map(|node| entry(node)).collect();
    assert_eq!(listed, nodes(plan).into_iter().map(expected).collect());
}

#[test]
fn every_system_has_a_plan_at_its_smallest_and_its_largest_size() {
    let written = built_in(&[]);
    for is_largest in [false, true] {
        let size = |(system, scaling): (&String, &Scaling)| {
            let nodes = if is_largest { scaling.max } else { 1 };
            (system.clone(), written.size(system, Some(nodes)).expect("a size"))
        };
        let sizes: Sizes = written.scalings().iter().map(size).collect();
        let topology = written.with_sizes(&sizes).expect("derived");
        let plan = topology.plan(&profiles(&["*"])).expect("a plan");
        assert_console_lists_the_nodes(&topology, &plan);
        for (system, scaling) in written.scalings() {
            let services = plan.units.iter().map(|unit| &unit.service);
            assert_eq!(scaling.count(services), sizes[system].nodes, "{system}");
        }
        let mut seen = BTreeSet::new();
        for unit in &plan.units {
            let addresses = unit.addresses().map(|address| address.to_string());
            let id = unit.id().map(|id| format!("{} {id}", unit.role.name));
            let mounts = unit.mounts.iter().filter(|mount| {
                mount.is_volume && !mount.path.to_string_lossy().ends_with("secrets")
            });
            for own in
                addresses.chain(id).chain(mounts.map(|mount| mount.path.display().to_string()))
            {
                assert!(seen.insert(own.clone()), "{} shares {own}", unit.service);
            }
        }
    }
}

#[test]
fn initial_members_stay_the_same_at_every_size() {
    let written = built_in(&[]);
    let three = written.size("raft", Some(3)).expect("a size");
    for (count, joined) in [(1, 0), (3, 0), (7, 4)] {
        let sizes = [("raft".to_owned(), three.scaled_to(count))].into();
        let plan =
            written.with_sizes(&sizes).and_then(|topology| topology.plan(&profiles(&["raft"])));
        let plan = plan.expect("a plan");
        assert_eq!(nodes(&plan).len(), count as usize);
        assert_eq!(plan.units.iter().filter(|unit| unit.has_joined).count(), joined);
        for unit in nodes(&plan) {
            let members = "1=127.0.0.1:50071, 2=127.0.0.1:50072, 3=127.0.0.1:50073";
            assert_eq!(unit.environment["RAFT_MEMBERS"], members);
        }
    }
}

#[test]
fn impossible_size_names_the_remedy() {
    let topology = built_in(&[]);
    for (system, nodes, expected) in [
        ("raft", 10, "from 1 to 9"),
        ("raft", 0, "from 1 to 9"),
        ("chord", 33, "only 32 ids with CHORD_BITS=5; to get more, unset CHORD_BITS, delete"),
        ("tokenring", 4, "then run `ensemble up tokenring --nodes 4`"),
        ("overlay", 7, "overlay has a fixed size"),
        ("rft", 3, "did you mean raft?"),
    ] {
        let scale =
            |size: sizes::Size| topology.scaling(system)?.check(system, size.scaled_to(nodes));
        let error = topology.size(system, None).and_then(scale).expect_err(system).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn console_of_containers_has_all_addresses_and_that_of_processes_none() {
    let topology = built_in(&[("CHORD_6_PORT", "40006"), ("CONSOLE_TRACES_PORT", "40317")]);
    let plan = topology.plan(&profiles(&["*"])).expect("a plan");
    let console = plan.units.iter().find(|unit| unit.role.name == "console").expect("it runs");
    assert_eq!(console.environment[CONSOLE_NODES], "");
    assert_console_lists_the_nodes(&topology, &plan);
    let traces = console.environment["CONSOLE_TRACES"].clone();
    for unit in nodes(&plan) {
        let variable = "ENSEMBLE_CONSOLE_URL";
        assert_eq!(unit.environment[variable], format!("http://{traces}"), "{}", unit.service);
    }
}

#[test]
fn every_container_exports_its_service_name_as_its_instance_id() {
    let topology = built_in(&[]);
    for name in topology.role_services() {
        let service = &topology.document["services"][name];
        let instance = &service["environment"]["ENSEMBLE_INSTANCE"];
        assert_eq!(if instance == "hostname" { &service["hostname"] } else { instance }, name);
    }
}

#[test]
fn overlay_has_six_roles_and_the_console() {
    let topology = built_in(&[
        ("PATH", "/bin"),
        ("SECRET", "x"),
        ("OTEL_SERVICE_NAME", "mine"),
        ("OTEL_RESOURCE_ATTRIBUTES", "a=b"),
        ("OVERLAY_F_PORT", "40006"),
    ]);
    let plan = topology.plan(&Selection::default()).expect("a plan");
    assert_eq!(plan.profiles, ["overlay"]);
    let found: Vec<_> = plan
        .units
        .iter()
        .map(|unit| (unit.service.as_str(), unit.role.name, unit.address.to_string()))
        .collect();
    let expected = [
        ("console", "console", "127.0.0.1:8080".to_owned()),
        ("overlay-a", "overlay-leader", "127.0.0.1:50051".to_owned()),
        ("overlay-b", "overlay-team-leader", "127.0.0.1:50052".to_owned()),
        ("overlay-c", "overlay-worker", "127.0.0.1:50053".to_owned()),
        ("overlay-d", "overlay-worker", "127.0.0.1:50054".to_owned()),
        ("overlay-e", "overlay-team-leader", "127.0.0.1:50055".to_owned()),
        ("overlay-f", "overlay-worker", "127.0.0.1:40006".to_owned()),
    ];
    assert_eq!(found, expected);
    let unit = &plan.units[1];
    assert_eq!(unit.environment["ENSEMBLE_EXIT_WITH_PARENT"], "on");
    assert_eq!(unit.environment["PATH"], "/bin");
    assert_eq!(unit.environment["OTEL_RESOURCE_ATTRIBUTES"], "a=b");
    assert_eq!(unit.environment["OTEL_SERVICE_NAME"], "mine");
    assert_eq!(unit.environment["ENSEMBLE_INSTANCE"], "overlay-a");
    for absent in ["SECRET", "OTEL_EXPORTER_OTLP_ENDPOINT", "ENSEMBLE_TLS_DIR"] {
        assert!(!unit.environment.contains_key(absent), "{absent}");
    }
    assert_ne!(unit.restart, Restart::No);
    let moved = VariableUse { variable: "OVERLAY_F_PORT".to_owned(), value: "40006".to_owned() };
    assert!(plan.units[6].uses.contains(&moved));
}

#[test]
fn raft_has_five_nodes_with_separate_volumes() {
    let topology = built_in(&[("RAFT_5_PORT", "40005")]);
    let plan = topology.plan(&profiles(&["raft"])).expect("a plan");
    let volumes = Path::new(CLUSTER).join("volumes");
    let members = "1=127.0.0.1:50071, 2=127.0.0.1:50072, 3=127.0.0.1:50073, 4=127.0.0.1:50074, \
                   5=127.0.0.1:40005";
    let ports = [50071, 50072, 50073, 50074, 40005];
    let nodes = nodes(&plan);
    assert_eq!(nodes.len(), ports.len());
    for (number, (unit, port)) in (1..).zip(nodes.into_iter().zip(ports)) {
        assert_eq!(unit.service, format!("raft-{number}"));
        assert_eq!(unit.role.name, "raft-node");
        assert_eq!(unit.address.to_string(), format!("127.0.0.1:{port}"));
        assert_eq!(unit.environment["RAFT_MEMBERS"], members);
        let volume = volumes.join(&unit.service);
        assert_eq!(unit.environment["RAFT_DIRECTORY"], volume.display().to_string());
        assert_eq!(unit.mounts, [MountedPath { path: volume, is_volume: true }]);
        assert_eq!(unit.health_service, "etcdserverpb.KV");
    }
    let overlay = topology.plan(&Selection::default()).expect("a plan");
    assert_eq!(overlay.units[1].health_service, "");
}

#[test]
fn host_selects_three_roles_with_real_addresses() {
    let topology = built_in(&[("HOST_1", "10.1.1.1"), ("HOST_2", "10.1.1.2")]);
    let selection = Selection { host: Some(2), ..Selection::default() };
    let plan = topology.plan(&selection).expect("a plan");
    let found: Vec<_> =
        plan.units.iter().map(|unit| (unit.service.as_str(), unit.address.to_string())).collect();
    let at = |port: u16| format!("10.1.1.2:{port}");
    let expected = [
        ("console", "127.0.0.1:8080".to_owned()),
        ("overlay-c", at(50053)),
        ("overlay-e", at(50055)),
        ("overlay-f", at(50056)),
    ];
    assert_eq!(found, expected);
    // The console of each machine observes both.
    let observed = &plan.units[0].environment["CONSOLE_NODES"];
    assert!(observed.contains("overlay-a=10.1.1.1:50051"), "{observed}");
    let movable = topology.ports(&selection).expect("ports");
    assert!(movable.keys().eq(["CONSOLE_PORT", "CONSOLE_TRACES_PORT"]), "{movable:?}");
    let spans = "ENSEMBLE_CONSOLE_URL";
    assert_eq!(plan.units[1].environment[spans], "http://127.0.0.1:4317");
    assert_eq!(topology.host_address(1).expect("a host"), "10.1.1.1");
    let selection = Selection { host: Some(3), ..Selection::default() };
    let error = plan_error(&topology, &selection);
    assert_eq!(error, "the built-in topology has no service host-3; its hosts are 1, 2");
    let error = plan_error(&topology, &Selection { host: Some(1), ..profiles(&["raft"]) });
    assert!(error.contains("nothing to run"), "{error}");
}

/// Returns the plan of a profile with these variables of the user, and the warnings.
fn configured(profile: &str, variables: &[(&str, &str)]) -> Result<(Plan, Vec<String>)> {
    let topology = built_in(variables);
    let mut plan = topology.plan(&profiles(&[profile]))?;
    let warnings = topology.settings().apply(&mut plan.units, Conflict::Replace)?;
    Ok((plan, warnings))
}

#[test]
fn every_setting_reaches_its_role_or_is_rejected() {
    let (plain, _) = configured("*", &[]).expect("a plan");
    let mut checked = BTreeSet::new();
    for unit in &plain.units {
        let (prefix, variables) = unit.role.variables;
        for variable in
            variables.iter().filter(|variable| checked.insert((unit.role.name, variable.field)))
        {
            let name = variable.name(prefix);
            // Few settings accept this value. An error about it shows that it has arrived, too.
            let profile = roles::system_of(unit.role.name).unwrap_or("*");
            match configured(profile, &[(&name, "4321")]) {
                Ok((plan, _)) => {
                    let mut values =
                        plan.units.iter().filter_map(|other| other.environment.get(&name));
                    assert!(values.any(|value| value == "4321"), "{name} is ignored");
                }
                Err(error) => {
                    let error = format!("{error:#}");
                    assert!(error.contains(&name) || error.contains("4321"), "{name}: {error}");
                }
            }
        }
    }
}

#[test]
fn settings_reach_only_the_roles_that_have_them() {
    let variables = [("TASKS_SLOTS", "9"), ("ENSEMBLE_GRACE_MS", "7"), ("TASKS_OF_TODAY", "x")];
    let (plan, warnings) = configured("tasks", &variables).expect("a plan");
    for Unit { role, environment, .. } in &plan.units {
        assert_eq!(environment.contains_key("TASKS_SLOTS"), role.name == "task-worker");
        assert_eq!(environment["ENSEMBLE_GRACE_MS"], "7");
    }
    assert!(matches!(&warnings[..], [only] if only.starts_with("TASKS_OF_TODAY")), "{warnings:?}");
}

#[test]
fn listed_variables_reach_only_the_workers() {
    let variables = [("TASKS_VARIABLES", "REGION, STAGE"), ("REGION", "eu"), ("STAGE", "test")];
    let (plan, _) = configured("tasks", &variables).expect("a plan");
    for Unit { role, environment, .. } in &plan.units {
        let expected = (role.name == "task-worker").then_some("test");
        assert_eq!(environment.get("STAGE").map(String::as_str), expected);
    }
    let error = configured("tasks", &variables[..2]).err().expect("an error").to_string();
    assert_eq!(error, "TASKS_VARIABLES lists STAGE, which is not set");
}

#[test]
fn setting_that_cannot_take_effect_is_an_error() {
    for (name, expected) in [
        ("RAFT_HEARTBEAT", "did you mean RAFT_HEARTBEAT_MS?"),
        ("RAFT_DIRECTORY", "raft-1 and raft-2 each need their own value"),
        ("ENSEMBLE_TLS_DIR", "use --certs"),
    ] {
        let error = configured("raft", &[(name, "1")]).err().expect(name).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn faults_are_on_only_on_loopback() {
    let faults = |unit: &Unit| unit.environment.get("ENSEMBLE_FAULTS").cloned();
    let (plan, _) = configured("raft", &[]).expect("a plan");
    assert_eq!(faults(nodes(&plan)[0]).as_deref(), Some("on"));
    let (plan, _) = configured("raft", &[("ENSEMBLE_FAULTS", "off")]).expect("a plan");
    assert_eq!(faults(nodes(&plan)[0]).as_deref(), Some("off"));
    let topology = built_in(&[]);
    let selection = Selection { host: Some(1), ..Selection::default() };
    let mut plan = topology.plan(&selection).expect("a plan");
    topology.settings().apply(&mut plan.units, Conflict::Replace).expect("valid");
    assert_eq!(faults(nodes(&plan)[0]).as_deref(), Some("local"));
    assert!(!nodes(&plan)[0].environment.contains_key("ENSEMBLE_ALL_INTERFACES"));
}

#[test]
fn each_file_in_the_repository_gives_the_same_plan_as_its_copy_in_the_binary() {
    let caller = Environment::default();
    let embedded = built_in(&[]);
    let settings = |plan: Plan| -> Vec<_> {
        plan.units.into_iter().map(|unit| (unit.service, unit.environment, unit.mounts)).collect()
    };
    for (system, _) in catalog::topologies() {
        let file = repository().join("services").join(system).join("compose.yaml");
        let topology = Topology::load(Some(&file), Path::new(CLUSTER), &caller).expect(system);
        let mut from_file = settings(topology.plan(&Selection::default()).expect(system));
        let mut from_binary = settings(embedded.plan(&profiles(&[system])).expect(system));
        // The console of a single file doesn't know that the other systems' nodes are services.
        from_file.retain(|(service, ..)| service != "console");
        from_binary.retain(|(service, ..)| service != "console");
        assert_eq!(from_file, from_binary, "{system}");
        let mut mounts = from_binary.iter().flat_map(|(_, _, mounts)| mounts);
        assert!(
            mounts.all(|mount| mount.is_volume),
            "the binary has no file to mount for {system}"
        );
    }
}

#[test]
fn services_use_their_own_certificates() {
    let topology = built_in(&[]);
    let selection = Selection { certs: Some("/certs".into()), ..Selection::default() };
    let plan = topology.plan(&selection).expect("a plan");
    let environment = &plan.units[2].environment;
    assert_eq!(environment["ENSEMBLE_TLS_DIR"], "/certs/overlay-b");
    assert_eq!(environment["ENSEMBLE_CONSOLE_URL"], "https://127.0.0.1:4317");
}

#[test]
fn services_have_their_own_and_their_hosts_names() {
    let names = built_in(&[]).names_of("overlay-c");
    assert_eq!(names, ["overlay-c", "host-2", "192.168.1.2"]);
}

const TWO_PROFILES: &str = "services:\n\
    \x20 always: { build: { args: { ROLE: host } }, image: x }\n\
    \x20 third-party: { image: x, profiles: [p] }\n\
    \x20 a: { build: { args: { ROLE: rol } }, profiles: [p, overlay] }\n";

#[test]
fn invalid_port_is_blamed_on_its_own_variable() {
    for value in ["abc", "0", "65536"] {
        let error = plan_error(&built_in(&[("OVERLAY_A_PORT", value)]), &Selection::default());
        assert_eq!(
            error,
            format!("OVERLAY_A_PORT must be a port from 1 to 65535, but is '{value}'")
        );
    }
}

#[test]
fn unknown_profile_error_lists_known_ones() {
    let topology = built_in(&[]);
    let error = plan_error(&topology, &profiles(&["overlai"]));
    assert_eq!(error, "unknown service or system 'overlai': did you mean overlay?");
    let error = plan_error(&parse(TWO_PROFILES), &profiles(&["nothing"]));
    assert!(error.contains("expected one of overlay, p"), "{error}");
}

#[test]
fn named_service_is_planned_with_its_dependencies_only() {
    let topology = built_in(&[]);
    for (names, expected) in [
        (&["console"][..], &["console"][..]),
        (&["chord-2"], &["chord-registry", "chord-2"]),
        (&["overlay-a", "text"], &["console", "overlay-a", "text"]),
    ] {
        let plan = topology.plan(&profiles(names)).expect("a plan");
        assert_eq!(plan.units.iter().map(|unit| &unit.service).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn services_with_profiles_need_a_selection() {
    let topology = parse(&TWO_PROFILES.replace("overlay", "q"));
    let error = plan_error(&topology, &Selection::default());
    assert!(error.contains("nothing to run; choose one of its profiles: p, q"), "{error}");
}

#[test]
fn unknown_role_error_names_the_service() {
    let error = plan_error(&parse(TWO_PROFILES), &profiles(&["p"]));
    let expected = "compose.yaml: service a: unknown role 'rol': expected one of host, ";
    assert!(error.starts_with(expected), "{error}");
}

/// Creates services with dependencies, such as `a: [b, c]`.
fn with_dependencies(graph: &[(&str, &[&str])]) -> Topology {
    let mut text = "services:\n".to_owned();
    for (name, after) in graph {
        let variables = "OVERLAY_ID: A, OVERLAY_ADDRESSES: 'A=127.0.0.1:1', OVERLAY_CONFIG: /tmp";
        let after: Vec<_> = after.iter().map(|other| format!("{other}: {{}}")).collect();
        let after = after.join(", ");
        text += &format!(
            "  {name}:\n    build: {{ args: {{ ROLE: overlay-worker }} }}\n    \
             environment: {{ {variables} }}\n    depends_on: {{ {after} }}\n"
        );
    }
    parse(&text)
}

/// Returns the order of the services without preparing their settings.
fn order(topology: &Topology) -> Result<Vec<&str>> {
    let chosen = topology.services.iter().map(|(name, service)| (name.as_str(), ("", service)));
    topology.order(&chosen.collect(), &topology.select(&[])?.1)
}

#[test]
fn services_follow_their_dependencies() {
    let topology =
        with_dependencies(&[("a", &["c", "b"]), ("b", &["d"]), ("c", &[]), ("d", &[]), ("e", &[])]);
    assert_eq!(order(&topology).expect("no cycle"), ["c", "d", "e", "b", "a"]);
}

#[test]
fn dependency_cycle_is_rejected() {
    let topology = with_dependencies(&[("a", &["b"]), ("b", &["c"]), ("c", &["a"]), ("d", &[])]);
    let error = order(&topology).expect_err("a cycle").to_string();
    assert_eq!(error, "compose.yaml: depends_on has a cycle: a, b, c");
}

#[test]
fn missing_dependency_is_rejected() {
    let topology = with_dependencies(&[("a", &["nobody"])]);
    let error = order(&topology).expect_err("nobody").to_string();
    assert_eq!(error, "compose.yaml: service a depends on nobody, which is not in its profile");
}

#[test]
fn security_policy_lists_every_published_port() {
    let policy = fs::read_to_string(repository().join("SECURITY.md")).unwrap();
    let range = |word: &str| {
        let (first, last) = word.split_once('–').unwrap_or((word, word));
        Some(first.parse::<u16>().ok()?..=last.parse().ok()?)
    };
    let listed: Vec<_> = policy.split([' ', ',', ';']).filter_map(range).flatten().collect();
    let text = built_in(&[]).document.to_string();
    let published: Vec<_> = text.split("\"127.0.0.1:${").skip(1).collect();
    assert!(!published.is_empty());
    for mapping in published {
        let (variable, port) = mapping.split('}').next().unwrap().split_once(":-").unwrap();
        assert!(listed.contains(&port.parse().unwrap()), "add {variable} ({port}) to SECURITY.md");
    }
}
