//! One method of one path: its least rights, its harm, and its description.

use std::collections::BTreeMap;

use axum::http::Method;
use holdfast_node_api::rights::Least;
use serde_json::{Value, json};
use utoipa::ToSchema;

use super::route_harm::RouteHarm;

/// Schemas by their names.
pub(super) type Schemas = BTreeMap<String, Value>;

/// Start of a reference to a schema.
pub(super) const SCHEMAS: &str = "#/components/schemas/";
const JSON: &str = "application/json";

/// An operation of the API. Its route makes it, and the types of its handler add to it.
pub(crate) struct Operation {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) least: Least,
    pub(crate) harm: RouteHarm,
    /// The Operation Object, without its parameters.
    fields: Value,
    /// Parameter Objects. Those of the path come first, in their order.
    parameters: Vec<Value>,
    schemas: Schemas,
}

/// What a route states.
impl Operation {
    pub(crate) fn new(method: Method, path: &'static str, least: Least) -> Self {
        let names = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
        let parameters = names.map(|name| json!({ "name": name, "in": "path", "required": true })).collect();
        let harm = if method == Method::GET { RouteHarm::None } else { RouteHarm::Undeclared };
        Self { method, path, least, harm, fields: json!({}), parameters, schemas: Schemas::new() }
    }

    /// Declares what its requests can harm.
    pub(crate) fn harm(self, harm: RouteHarm) -> Self {
        Self { harm, ..self }
    }

    /// Sets `operationId`, after which generated clients name their methods, and the summary.
    pub(crate) fn named(mut self, id: &str, summary: &str) -> Self {
        self.fields["operationId"] = id.into();
        self.fields["summary"] = summary.into();
        self
    }

    pub(crate) fn description(mut self, text: &str) -> Self {
        self.fields["description"] = text.into();
        self
    }

    /// Names the only values of the first parameter of the path.
    pub(crate) fn path_values(mut self, values: &[&str]) -> Self {
        self.parameters[0]["schema"] = json!({ "type": "string", "enum": values });
        self
    }

    /// Names a header that the handler reads.
    pub(crate) fn reads_header(mut self, name: &str, description: &str) -> Self {
        self.add_request_header(name, description);
        self
    }

    /// Names a status of success. Its body comes from the handler's type.
    pub(crate) fn answers(mut self, status: u16, description: &str) -> Self {
        self.add_response(status, description);
        self
    }

    /// Names the body of status 200, if the handler's type does not say it.
    pub(crate) fn answers_with(mut self, media_type: &str, description: &str) -> Self {
        let schema = match media_type {
            JSON => json!({ "type": "object" }),
            "application/octet-stream" => json!({ "type": "string", "format": "binary" }),
            _ => json!({ "type": "string" }),
        };
        self.add_response(200, description)["content"][media_type]["schema"] = schema;
        self
    }

    /// Names a status with which the handler refuses.
    pub(crate) fn fails(mut self, status: u16, description: &str) -> Self {
        self.add_problem(status, description);
        self
    }
}

/// What types add. A description that the route has stated stays.
impl Operation {
    pub(crate) fn add_response(&mut self, status: u16, description: &str) -> &mut Value {
        let response = &mut self.fields["responses"][status.to_string()];
        if response.is_null() {
            response["description"] = description.into();
        }
        response
    }

    pub(crate) fn add_json<T: ToSchema>(&mut self, status: u16, description: &str) {
        let schema = self.schema::<T>();
        self.add_response(status, description)["content"][JSON]["schema"] = schema;
    }

    pub(crate) fn add_problem(&mut self, status: u16, description: &str) {
        self.add_response(status, description)["content"]["application/problem+json"]["schema"] =
            reference("Problem");
    }

    /// Adds a header to a response that exists.
    pub(crate) fn add_header(&mut self, status: u16, name: &str) {
        self.fields["responses"][status.to_string()]["headers"][name] =
            json!({ "schema": { "type": "string" } });
    }

    pub(super) fn add_body<T: ToSchema>(&mut self) {
        self.fields["requestBody"] =
            json!({ "required": true, "content": { JSON: { "schema": self.schema::<T>() } } });
        self.add_problem(408, "The body has not arrived in time.");
    }

    pub(super) fn add_request_header(&mut self, name: &str, description: &str) {
        let schema = json!({ "type": "string" });
        self.add_parameter(
            json!({ "name": name, "in": "header", "description": description, "schema": schema }),
        );
    }

    pub(super) fn add_parameter(&mut self, parameter: Value) {
        self.parameters.push(parameter);
    }

    /// Sets the type of a parameter of the path, unless the route has named its values.
    pub(super) fn add_path_type<T: ToSchema>(&mut self, index: usize) {
        if self.parameters[index]["schema"].is_null() {
            self.parameters[index]["schema"] = self.schema::<T>();
        }
    }

    fn schema<T: ToSchema>(&mut self) -> Value {
        register::<T>(&mut self.schemas);
        reference(&T::name())
    }

    /// The Operation Object. The schemas that it refers to go to `schemas`.
    pub(super) fn into_json(mut self, schemas: &mut Schemas) -> Value {
        self.schemas.into_iter().for_each(|(name, schema)| insert(schemas, name, schema));
        let rights = self.least.names();
        self.fields["security"] =
            if rights.is_empty() { json!([]) } else { json!([{ "token": rights }, { "login": rights }]) };
        self.fields["parameters"] = self.parameters.into();
        self.fields
    }
}

/// Adds the schema of a type, and those of its fields.
pub(super) fn register<T: ToSchema>(schemas: &mut Schemas) {
    let mut found = vec![(T::name().into_owned(), T::schema())];
    T::schemas(&mut found);
    found.into_iter().for_each(|(name, schema)| insert(schemas, name, json!(schema)));
}

fn insert(schemas: &mut Schemas, name: String, schema: Value) {
    let is_unique = schemas.get(&name).is_none_or(|known| *known == schema);
    assert!(is_unique, "two types are called {name}; rename one with #[schema(as = ...)]");
    schemas.insert(name, schema);
}

fn reference(name: &str) -> Value {
    json!({ "$ref": format!("{SCHEMAS}{name}") })
}
