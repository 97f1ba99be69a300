/** Puts the labels of a form in place of the API's names for its fields. */

/** A name in backticks, one before a colon at the start of a clause, or a bare one that is no English word. */
const NAME = /`([\w.]+)`|(?<=^|: )([a-z][\w.]*)(?:\[\d+\])?(?=: )|(?<![\w./"'${-])([a-z]+(?:[_.][a-z][a-z\d]*)+)(?![\w/"'-])/g;

/**
 * The labels by the names in the API. A control has that name in `data-path` if it differs from its own.
 * @param {Element} form
 */
function labelsOf(form) {
  /** @type {Map<string, string>} */
  const labels = new Map();
  for (const control of /** @type {NodeListOf<HTMLInputElement>} */ (form.querySelectorAll('[name], [data-path]'))) {
    const label = control.labels?.[0] ?? control.querySelector('legend');
    if (label?.textContent) labels.set(control.dataset.path ?? control.name, label.textContent.trim());
  }
  return labels;
}

/**
 * @param {string} message An error of the API.
 * @param {Element | null | undefined} form
 */
export function withLabels(message, form) {
  const labels = form ? labelsOf(form) : new Map();
  return message.replace(NAME, (whole, quoted, leading, bare) => {
    const name = quoted ?? leading ?? bare;
    // The settings of a provider lie below its kind, such as `jwt.claims`.
    const label = labels.get(name) ?? labels.get(name.replace(/^(basic|scram|jwt|http|postgres)\./, ''));
    return label ? `"${label}"` : whole;
  });
}
