//! Generates random JSON requests from the protobuf descriptors. A request may be ordinary, unusual
//! but valid, or invalid.

use prost::Message as _;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet,
    MethodDescriptorProto,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use std::collections::HashMap;
use sternpost_proto::{DESCRIPTORS, ROUTES};

/// Methods whose responses depend only on earlier requests. Two thirds of the requests call a
/// method in `OFTEN`, and the rest call one in `RARELY`.
///
/// The lists omit methods that wait for other clients, change members, grant leases implicitly or
/// crash etcd (docs/reference/compat.md). `tests/gateway.rs` tests every path.
const OFTEN: [&str; 8] = [
    "KV/Range",
    "KV/Put",
    "KV/Txn",
    "KV/DeleteRange",
    "Lease/LeaseGrant",
    "Lease/LeaseRevoke",
    "Lease/LeaseTimeToLive",
    "Lease/LeaseLeases",
];
const RARELY: [&str; 25] = [
    "Cluster/MemberList",
    "Cluster/MemberRemove",
    "Cluster/MemberPromote",
    "Maintenance/Hash",
    "Maintenance/HashKV",
    "Lock/Unlock",
    "Election/Leader",
    // No user is named root, so authentication is never enabled.
    "Auth/AuthEnable",
    "Auth/AuthDisable",
    "Auth/AuthStatus",
    "Auth/Authenticate",
    "Auth/UserAdd",
    "Auth/UserGet",
    "Auth/UserList",
    "Auth/UserDelete",
    "Auth/UserChangePassword",
    "Auth/UserGrantRole",
    "Auth/UserRevokeRole",
    "Auth/RoleAdd",
    "Auth/RoleGet",
    "Auth/RoleList",
    "Auth/RoleGrantPermission",
    "Auth/RoleRevokePermission",
    // This method is listed twice so that roles are deleted often and stay small.
    "Auth/RoleDelete",
    "Auth/RoleDelete",
];
/// Fields that the generator always sets, because most requests have no effect without them.
const KEYS: [&str; 8] = [
    "key", "compare", "success", "TTL", "name", "user", "role", "perm",
];
/// The depth limit for nested transactions.
const DEPTH_MAX: u32 = 5;

/// The candidates for keys and values. The list is short, so that requests often use the same keys.
const BYTES: [&str; 10] = [
    "\"\"",
    "\"YQ==\"",
    "\"YQ==\"",
    "\"Yg==\"",
    "\"Yg\"",
    "\"Yw==\"",
    "\"-_8\"",
    "\"\\u0059Q==\"",
    "\"YQ=\"",
    "1",
];
const NUMBERS: [&str; 14] = [
    "0",
    "1",
    "\"1\"",
    "2",
    "3",
    "\"5\"",
    "1e1",
    "\"1.0\"",
    "-1",
    "7.0",
    "1.5",
    "\"x\"",
    "\" 1\"",
    "9223372036854775808",
];
const BOOLS: [&str; 6] = ["true", "true", "true", "false", "null", "\"true\""];

/// Generates requests.
pub struct Generator {
    random: StdRng,
    messages: HashMap<String, DescriptorProto>,
    enums: HashMap<String, EnumDescriptorProto>,
    methods: HashMap<String, MethodDescriptorProto>,
}

impl Generator {
    /// Creates a generator. The same seed results in the same requests.
    ///
    /// # Panics
    /// When the descriptors can't be decoded.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let files = FileDescriptorSet::decode(DESCRIPTORS).expect("our own descriptors");
        let mut generator = Self {
            random: StdRng::seed_from_u64(seed),
            messages: HashMap::new(),
            enums: HashMap::new(),
            methods: HashMap::new(),
        };
        for file in files.file {
            let package = file.package().to_owned();
            for service in &file.service {
                let name = format!("/{package}.{}", service.name());
                let methods = service.method.iter();
                let methods = methods.map(|one| (format!("{name}/{}", one.name()), one.clone()));
                generator.methods.extend(methods);
            }
            for message in file.message_type {
                let name = format!(".{package}.{}", message.name());
                let enums = message.enum_type.iter();
                let enums = enums.map(|one| (format!("{name}.{}", one.name()), one.clone()));
                generator.enums.extend(enums);
                generator.messages.insert(name, message);
            }
            let enums = file.enum_type.into_iter();
            let enums = enums.map(|one| (format!(".{package}.{}", one.name()), one));
            generator.enums.extend(enums);
        }
        generator
    }

    /// Generates a request and returns its URL path and its body.
    ///
    /// # Panics
    /// When a method has no path.
    pub fn request(&mut self) -> (&'static str, String) {
        let methods: &[&str] = if self.one_in(3) { &RARELY } else { &OFTEN };
        let wanted = methods.choose(&mut self.random).expect("there are some");
        let route = ROUTES.iter().find(|(_, method)| method.ends_with(wanted));
        let (path, method) = route.expect("each of them has a path");
        let request = self.methods[*method].input_type().to_owned();
        let mut text = self.message(&request, 0);
        // Lease grants are never corrupted. A corrupted grant could lose its TTL field, and the
        // lease could then expire while the two servers are being compared.
        if !wanted.ends_with("Grant") && self.one_in(40) {
            // Simulates truncated or mistyped JSON.
            let at = self.random.random_range(0..text.len());
            match self.random.random_range(0..3) {
                0 => text.truncate(at),
                1 => drop(text.remove(at)),
                _ => text.insert(
                    at,
                    *b"{}[],:\"1x "
                        .map(char::from)
                        .choose(&mut self.random)
                        .expect("some"),
                ),
            }
        }
        (path, text)
    }

    fn one_in(&mut self, times: u32) -> bool {
        self.random.random_range(0..times) == 0
    }

    fn message(&mut self, name: &str, depth: u32) -> String {
        let fields = self.messages[name].field.clone();
        let mut parts = Vec::new();
        let choices = fields.iter().filter(|field| field.oneof_index.is_some());
        let choices: Vec<i32> = choices.map(FieldDescriptorProto::number).collect();
        let chosen = choices.choose(&mut self.random).copied();
        for field in &fields {
            let is_key = KEYS.contains(&field.name());
            let is_set = match field.oneof_index {
                // Usually sets one field of a `oneof`.
                Some(_) => chosen == Some(field.number()) || self.one_in(200),
                None => is_key || self.one_in(3),
            };
            if !is_set {
                continue;
            }
            let label = if self.one_in(4) {
                field.json_name()
            } else {
                field.name()
            };
            let value = self.field(field, depth);
            parts.push(format!("\"{label}\":{value}"));
        }
        if self.one_in(20) {
            parts.push("\"later\":[{\"a\":null},\"\\n\"]".to_owned());
        }
        let between = if self.one_in(10) { " ,\n " } else { "," };
        format!("{{{}}}", parts.join(between))
    }

    fn field(&mut self, field: &FieldDescriptorProto, depth: u32) -> String {
        if field.label() != Label::Repeated {
            return self.value(field, depth);
        }
        let count = if depth > DEPTH_MAX {
            0
        } else {
            self.random.random_range(0..4)
        };
        let items: Vec<String> = (0..count).map(|_| self.value(field, depth)).collect();
        format!("[{}]", items.join(","))
    }

    fn value(&mut self, field: &FieldDescriptorProto, depth: u32) -> String {
        let from: &[&str] = match (field.name(), field.r#type()) {
            (_, Type::Message) => return self.message(field.type_name(), depth + 1),
            (_, Type::Enum) => return self.enumeration(field.type_name()),
            // Every TTL is longer than a test run, so no lease expires during the run.
            ("TTL", _) => &["6000000", "\"7e6\"", "9000000001"],
            (_, Type::Bool) => &BOOLS,
            (_, Type::Bytes) => &BYTES,
            (_, Type::String) => &["\"text\"", "\"\\u00e9\\ud83d\\ude00\"", "\"\\ud83d\"", "1"],
            _ => &NUMBERS,
        };
        // The last quarter of each list holds invalid values. They are rarely chosen, because
        // otherwise nearly every request would be rejected.
        let right = from.len() - from.len() / 4;
        let from = if self.one_in(30) {
            from
        } else {
            &from[..right]
        };
        (*from.choose(&mut self.random).expect("some")).to_owned()
    }

    fn enumeration(&mut self, name: &str) -> String {
        let values = &self.enums[name].value;
        let value = values.choose(&mut self.random).expect("one has values");
        let (name, number) = (value.name().to_owned(), value.number());
        match self.random.random_range(0..60) {
            0 => "\"LATER\"".to_owned(),
            1 => "null".to_owned(),
            2 => "true".to_owned(),
            3..20 => number.to_string(),
            _ => format!("{name:?}"),
        }
    }
}
