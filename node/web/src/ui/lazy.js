/** Components that are fetched when they are first shown. */
import { signal } from '@preact/signals';
import { html } from 'lib/html.js';
import { State } from './states.js';

let styles;

function loadStyles() {
  return (styles ??= new Promise((onload, onerror) => {
    const properties = { rel: 'stylesheet', href: 'style/pages.css', onload, onerror };
    document.head.append(Object.assign(document.createElement('link'), properties));
  }));
}

// A browser remembers a failed import, so only a new page can try again.
const Missing = () =>
  html`<${State} title="This page could not be loaded"><button onClick=${() => location.reload()}>Reload</button><//>`;

/** The default export of a module below `src`, as a component. */
export function lazy(file) {
  const component = signal(null);
  let loading;
  return (props) => {
    loading ??= Promise.all([import(`../${file}.js`), loadStyles()]).then(
      ([module]) => (component.value = module.default),
      () => (component.value = Missing),
    );
    return component.value && html`<${component.value} ...${props} />`;
  };
}
