//! Webhook templates, in the syntax of Jinja. A template produces JSON, and each value is inserted as a JSON
//! value, so no text can change the structure.

use std::io::{self, Write};

use minijinja::{AutoEscape, Environment, UndefinedBehavior, Value, value::Serde};
use tasuki_core::alerts::notification::Notification;

/// The most instructions that one rendering may execute.
const FUEL: u64 = 50_000;
const MAX_TEMPLATE_BYTES: usize = 8 << 10;
const MAX_OUTPUT_BYTES: usize = 256 << 10;

/// Renders a template for examples of each kind of notification.
///
/// # Errors
/// The problem, worded to follow "the template".
pub fn check_template(template: &str) -> Result<(), String> {
    check(template, None)
}

/// Like [`check_template`], for a receiver that has a `secret_file`.
///
/// # Errors
/// The problem, worded to follow "the template".
pub fn check_template_with_secret(template: &str) -> Result<(), String> {
    check(template, Some("example"))
}

fn check(template: &str, secret: Option<&str>) -> Result<(), String> {
    if template.len() > MAX_TEMPLATE_BYTES {
        return Err(format!("is longer than {MAX_TEMPLATE_BYTES} bytes"));
    }
    for example in Notification::examples("a \"quoted\" text\nwith a \\ and a second line") {
        render(template, &serde_json::to_string(&example).map_err(|error| error.to_string())?, secret)?;
    }
    Ok(())
}

/// `notification` is the JSON that a webhook gets without a template.
pub(super) fn render(template: &str, notification: &str, secret: Option<&str>) -> Result<String, String> {
    let variables: serde_json::Value =
        serde_json::from_str(notification).map_err(|error| error.to_string())?;
    let mut environment = Environment::new();
    environment.set_fuel(Some(FUEL));
    environment.set_undefined_behavior(UndefinedBehavior::SemiStrict);
    environment.set_auto_escape_callback(|_| AutoEscape::Json);
    environment.remove_filter("safe");
    if let Some(secret) = secret {
        environment.add_global("secret", secret);
    }
    let mut output = BoundedOutput(Vec::new());
    let compiled = environment.template_from_named_str("template", template);
    let compiled = compiled.map_err(|error| format!("cannot be read: {error}"))?;
    let rendered = compiled.render_captured_to(Value::from(Serde(&variables)), &mut output).map(drop);
    rendered.map_err(|error| format!("cannot be rendered: {error}"))?;
    match serde_json::from_slice::<serde_json::Value>(&output.0) {
        Ok(_) => String::from_utf8(output.0).map_err(|error| error.to_string()),
        Err(error) => Err(format!("does not produce JSON: {error}")),
    }
}

struct BoundedOutput(Vec<u8>);

impl Write for BoundedOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > MAX_OUTPUT_BYTES {
            return Err(io::Error::other(format!("the output exceeds {MAX_OUTPUT_BYTES} bytes")));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
