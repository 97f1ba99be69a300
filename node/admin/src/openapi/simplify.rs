//! Rewrites derived schemas so that each has its `type` and all its `properties` in one place.
//!
//! utoipa writes a flattened struct as `allOf`. No value matches that if one part denies unknown fields.

use serde_json::{Map, Value, json};

use super::operation::{SCHEMAS, Schemas};

/// The simplified schemas of objects. All others stand where they are used.
pub(super) fn components(schemas: &Schemas) -> Schemas {
    let all = schemas.iter().map(|(name, schema)| (name.clone(), inlined(schema, schemas)));
    all.filter(|(_, schema)| schema["type"] == "object").collect()
}

/// Simplifies all schemas below a value.
pub(super) fn simplify(value: &mut Value, schemas: &Schemas) {
    match value {
        // Descriptions are comments of Rust.
        Value::String(text) => *text = text.replace("`None`", "`null`"),
        Value::Array(items) => items.iter_mut().for_each(|item| simplify(item, schemas)),
        Value::Object(fields) => {
            fields.values_mut().for_each(|field| simplify(field, schemas));
            if let Some((keyword, replacement)) = replacement(fields, schemas) {
                fields.remove(keyword);
                merge(value, replacement);
            }
        }
        _ => {}
    }
}

/// A keyword of a schema that has a simpler form, and that form.
fn replacement(schema: &Map<String, Value>, schemas: &Schemas) -> Option<(&'static str, Value)> {
    if schema.contains_key("$ref") {
        let target = inlined(&json!(schema), schemas);
        return (target["type"] != "object").then_some(("$ref", target));
    }
    if let Some(Value::Array(parts)) = schema.get("allOf") {
        let mut whole = json!({});
        parts.iter().for_each(|part| merge(&mut whole, inlined(part, schemas)));
        return Some(("allOf", whole));
    }
    if let Some(Value::Array(choices)) = schema.get("oneOf") {
        let others: Vec<&Value> = choices.iter().filter(|choice| choice["type"] != "null").collect();
        let [only] = others[..] else { return None };
        let only = inlined(only, schemas);
        return Some(("oneOf", if choices.len() == 1 { only } else { nullable(only)? }));
    }
    // A field of type `String` lists its values as `#[schema(pattern = "^(one|other)$")]`.
    if let Some(Value::String(pattern)) = schema.get("pattern") {
        let words = pattern.strip_prefix("^(")?.strip_suffix(")$")?.split('|').map(Value::from);
        let null = schema.get("type")?.is_array().then_some(Value::Null);
        return Some(("pattern", json!({ "enum": words.chain(null).collect::<Value>() })));
    }
    (schema.contains_key("type") && schema.contains_key("properties") && !schema.contains_key("required"))
        .then(|| ("required", json!({ "required": [] })))
}

/// A simplified copy of a schema, or of the one that it refers to.
fn inlined(schema: &Value, schemas: &Schemas) -> Value {
    let name = schema["$ref"].as_str().and_then(|reference| reference.strip_prefix(SCHEMAS));
    let mut copy = name.map_or(schema, |name| &schemas[name]).clone();
    simplify(&mut copy, schemas);
    if let Some(description) = schema.get("description") {
        copy["description"] = description.clone();
    }
    copy
}

/// The schema that also takes `null`. `None`: it has no single type.
fn nullable(mut schema: Value) -> Option<Value> {
    schema["type"] = json!([schema["type"].as_str()?, "null"]);
    if let Some(Value::Array(values)) = schema.get_mut("enum") {
        values.push(Value::Null);
    }
    Some(schema)
}

/// Adds what `target` lacks. Lists are joined.
fn merge(target: &mut Value, addition: Value) {
    match (target, addition) {
        (Value::Object(fields), Value::Object(more)) => {
            more.into_iter()
                .for_each(|(name, value)| merge(fields.entry(name).or_insert(Value::Null), value));
        }
        (Value::Array(items), Value::Array(more)) => items.extend(more),
        (target @ Value::Null, addition) => *target = addition,
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flattened_struct_becomes_one_object_and_an_optional_enum_takes_null() {
        let level = json!({ "oneOf": [{ "type": "null" }, { "$ref": "#/components/schemas/Level" }] });
        let schemas = serde_json::from_value(json!({
            "Level": { "type": "string", "enum": ["good"], "description": "`None`: unknown." },
            "Part": { "type": "object", "required": ["level"], "properties": { "level": level }, "additionalProperties": false },
            "Whole": { "allOf": [
                { "$ref": "#/components/schemas/Part" },
                { "type": "object", "required": ["kind"], "properties": { "kind": { "type": "string", "pattern": "^(a|b)$" } } },
            ] },
        }));
        let found = components(&schemas.expect("a map"));
        assert_eq!(Vec::from_iter(found.keys()), ["Part", "Whole"]);
        let expected = json!({
            "type": "object",
            "required": ["level", "kind"],
            "additionalProperties": false,
            "properties": {
                "level": { "type": ["string", "null"], "enum": ["good", null], "description": "`null`: unknown." },
                "kind": { "type": "string", "enum": ["a", "b"] },
            },
        });
        assert_eq!(found["Whole"], expected);
    }
}
