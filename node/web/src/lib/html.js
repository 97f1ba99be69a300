/** Markup as tagged templates. A value in it becomes text, never HTML. */
import htm from 'htm';
import { h } from 'preact';

/** Control characters other than white space, and the marks that turn text round. */
const ACTING = /(?![\t\n\r])[\p{Cc}\p{Bidi_Control}]/gu;

/** A text, or a list of children, with such characters written as in JSON. */
export function printable(value) {
  if (Array.isArray(value)) return value.map(printable);
  if (typeof value !== 'string') return value;
  return value.replace(ACTING, (mark) => `\\u${mark.charCodeAt(0).toString(16).padStart(4, '0')}`);
}

export const html = htm.bind((type, props, ...children) =>
  h(type, props?.title ? { ...props, title: printable(props.title) } : props, ...printable(children)),
);

/** Joins the names of classes that are not false. */
export const classes = (...names) => names.filter(Boolean).join(' ');
