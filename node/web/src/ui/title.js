/** The title of a page. */
import { useLayoutEffect, useRef } from 'preact/hooks';
import { html, printable } from 'lib/html.js';

/** Names the tab, and takes the focus when the page has changed. */
export function Title({ children, name = children }) {
  const element = useRef();
  useLayoutEffect(() => {
    document.title = `${printable(name)} - Holdfast`;
    scrollTo(0, 0);
    element.current.focus();
  }, [name]);
  return html`<h1 ref=${element} tabindex="-1">${children}</h1>`;
}
