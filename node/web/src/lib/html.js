/** Markup as tagged templates. A value in it becomes text, never HTML. */
import htm from 'htm';
import { h } from 'preact';

export const html = htm.bind(h);

/** Joins the names of classes that are not false. */
export const classes = (...names) => names.filter(Boolean).join(' ');
