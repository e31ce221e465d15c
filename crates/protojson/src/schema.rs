//! The messages, enumerations and routes that the JSON conversion needs, derived from etcd's
//! protobuf descriptors.

use prost::Message as _;
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet,
    MethodDescriptorProto,
    field_descriptor_proto::{Label, Type},
};
use std::collections::HashMap;

/// Identifies a message type of a [`Schema`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageId(usize);

/// Identifies an enumeration of a [`Schema`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EnumId(usize);

/// All routes of the gateway, with their message types.
pub struct Schema {
    routes: HashMap<&'static str, Route>,
    messages: Vec<Vec<Field>>,
    enums: Vec<Vec<(String, i32)>>,
}

/// The gRPC method behind an HTTP path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    /// The gRPC path, `/package.Service/Method`.
    pub method: &'static str,
    /// Type of the request message.
    pub request: MessageId,
    /// Type of the response message.
    pub answer: MessageId,
    /// Whether the client sends a stream of messages.
    pub client_streaming: bool,
    /// Whether the server sends a stream of messages.
    pub server_streaming: bool,
}

/// A field of a message.
#[derive(Debug)]
pub struct Field {
    /// The field number.
    pub number: u32,
    /// The name in the `.proto` file. Responses always use this name, and requests may use it.
    pub name: String,
    /// The lowerCamelCase name that protobuf defines for JSON. Requests may use it.
    pub json_name: String,
    /// The type of the field's values.
    pub kind: Kind,
    /// Whether the field is repeated.
    pub is_repeated: bool,
    /// The index of the oneof that the field belongs to.
    pub oneof: Option<i32>,
}

/// The type of a field's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `bool`
    Bool,
    /// `int64`
    Int64,
    /// `uint32`
    Uint32,
    /// `uint64`
    Uint64,
    /// `string`
    Text,
    /// `bytes`
    Bytes,
    /// An enumeration.
    Enum(EnumId),
    /// A nested message.
    Message(MessageId),
}

impl Schema {
    /// Builds the schema for `routes`, a list of (HTTP path, gRPC path) pairs.
    pub fn new(routes: &[(&'static str, &'static str)]) -> Self {
        let files = FileDescriptorSet::decode(sternpost_proto::DESCRIPTORS)
            .expect("the descriptors are ours");
        let mut reader = DescriptorReader::new(&files);
        let methods = methods(&files);
        let routes = routes.iter().map(|(path, method)| {
            let found = methods[*method];
            let route = Route {
                method,
                request: reader.message(found.input_type()),
                answer: reader.message(found.output_type()),
                client_streaming: found.client_streaming(),
                server_streaming: found.server_streaming(),
            };
            (*path, route)
        });
        Self {
            routes: routes.collect(),
            messages: reader.messages,
            enums: reader.enums,
        }
    }

    /// The route of an HTTP path.
    pub fn route(&self, path: &str) -> Option<&Route> {
        self.routes.get(path)
    }

    /// The fields of a message, sorted by number.
    pub fn fields(&self, message: MessageId) -> &[Field] {
        &self.messages[message.0]
    }

    /// The number of an enumeration value.
    pub fn enum_number(&self, id: EnumId, name: &str) -> Option<i32> {
        let mut values = self.enums[id.0].iter();
        values
            .find(|(known, _)| known == name)
            .map(|(_, number)| *number)
    }

    /// The name of an enumeration value.
    pub fn enum_name(&self, id: EnumId, number: i32) -> Option<&str> {
        let mut values = self.enums[id.0].iter();
        values
            .find(|(_, known)| *known == number)
            .map(|(name, _)| name.as_str())
    }
}

/// All methods by their gRPC paths.
fn methods(files: &FileDescriptorSet) -> HashMap<String, &MethodDescriptorProto> {
    let mut methods = HashMap::new();
    for file in &files.file {
        for service in &file.service {
            let name = format!("/{}.{}", file.package(), service.name());
            for method in &service.method {
                methods.insert(format!("{name}/{}", method.name()), method);
            }
        }
    }
    methods
}

/// Converts descriptors to a schema. Each message type is converted once, when it is first used.
struct DescriptorReader<'a> {
    /// The message descriptors, keyed by full name with a leading dot.
    declared: HashMap<String, &'a DescriptorProto>,
    declared_enums: HashMap<String, &'a EnumDescriptorProto>,
    known: HashMap<String, MessageId>,
    messages: Vec<Vec<Field>>,
    enums: Vec<Vec<(String, i32)>>,
}

impl<'a> DescriptorReader<'a> {
    fn new(files: &'a FileDescriptorSet) -> Self {
        let (mut declared, mut declared_enums) = (HashMap::new(), HashMap::new());
        for file in &files.file {
            let package = format!(".{}", file.package());
            for one in &file.enum_type {
                declared_enums.insert(format!("{package}.{}", one.name()), one);
            }
            for message in &file.message_type {
                let name = format!("{package}.{}", message.name());
                for one in &message.enum_type {
                    declared_enums.insert(format!("{name}.{}", one.name()), one);
                }
                declared.insert(name, message);
            }
        }
        Self {
            declared,
            declared_enums,
            known: HashMap::new(),
            messages: Vec::new(),
            enums: Vec::new(),
        }
    }

    fn message(&mut self, name: &str) -> MessageId {
        if let Some(known) = self.known.get(name) {
            return *known;
        }
        // Register the message type before converting its fields, because types may be recursive: a
        // transaction can contain transactions.
        let id = MessageId(self.messages.len());
        self.known.insert(name.to_owned(), id);
        self.messages.push(Vec::new());
        let declared = self.declared[name];
        let fields = declared.field.iter();
        let mut fields: Vec<Field> = fields.map(|field| self.field(field)).collect();
        fields.sort_by_key(|field| field.number);
        self.messages[id.0] = fields;
        id
    }

    fn field(&mut self, field: &FieldDescriptorProto) -> Field {
        Field {
            number: u32::try_from(field.number()).expect("a field's number is positive"),
            name: field.name().to_owned(),
            json_name: field.json_name().to_owned(),
            kind: self.kind(field),
            is_repeated: field.label() == Label::Repeated,
            oneof: field.oneof_index,
        }
    }

    fn kind(&mut self, field: &FieldDescriptorProto) -> Kind {
        match field.r#type() {
            Type::Bool => Kind::Bool,
            Type::Int64 => Kind::Int64,
            Type::Uint32 => Kind::Uint32,
            Type::Uint64 => Kind::Uint64,
            Type::String => Kind::Text,
            Type::Bytes => Kind::Bytes,
            Type::Enum => Kind::Enum(self.enumeration(field.type_name())),
            Type::Message => Kind::Message(self.message(field.type_name())),
            // The descriptors are fixed at build time, and every startup converts all of them. So
            // an unsupported type would fail every test that starts a server.
            other => unreachable!("etcd has no fields of type {other:?}"),
        }
    }

    fn enumeration(&mut self, name: &str) -> EnumId {
        let values = self.declared_enums[name].value.iter();
        let values = values.map(|value| (value.name().to_owned(), value.number()));
        self.enums.push(values.collect());
        EnumId(self.enums.len() - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_proto::ROUTES;

    #[test]
    fn messages_are_as_declared() {
        let schema = Schema::new(ROUTES);
        let txn = *schema.route("/v3/kv/txn").unwrap();
        assert_eq!(txn.method, "/etcdserverpb.KV/Txn");
        assert!(!txn.client_streaming && !txn.server_streaming);
        let watch = schema.route("/v3/watch").unwrap();
        assert!(watch.client_streaming && watch.server_streaming);
        let compare = &schema.fields(txn.request)[0];
        assert_eq!(
            (compare.name.as_str(), compare.is_repeated),
            ("compare", true)
        );
        let Kind::Message(compare) = compare.kind else {
            panic!("a message");
        };
        let created = &schema.fields(compare)[4];
        assert_eq!(created.json_name, "createRevision");
        assert_eq!(created.oneof, Some(0));
        let Kind::Enum(result) = schema.fields(compare)[0].kind else {
            panic!("an enumeration");
        };
        assert_eq!(schema.enum_number(result, "GREATER"), Some(1));
        assert_eq!(schema.enum_name(result, 3), Some("NOT_EQUAL"));
        assert_eq!(schema.enum_name(result, 9), None);
    }
}
