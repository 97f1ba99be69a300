/** The version and the commit that a node runs. */

/** @typedef {{node_id: number, nodes: {id: number, version: string}[], commits?: Record<string, string>}} Cluster */

/**
 * 0.4.0 (a025af7a1b2c). A build without git reports no commit.
 * @param {Cluster} cluster
 * @param {number} id
 */
export function versionOf({ nodes, commits }, id) {
  const version = nodes.find((node) => node.id === id)?.version ?? '';
  return commits?.[id] ? `${version} (${commits[id]})` : version;
}
