/** Parses a `sqlite:` URL. */
import { UrlParameters } from "../../config/parameters.ts";
import { refuseStrayCharacters } from "../../config/stray-characters.ts";
import { urlText } from "../../config/url.ts";
import { withoutSlashesBeforeDrive } from "../../platform/file-system.ts";
import { ConfigError } from "../../runtime/errors.ts";

export function parseSqliteUrl(url: string | URL): { path: string; parameters: UrlParameters } {
  const [, location = "", query] = /^(?:sqlite:)?([^?]*)(?:\?(.*))?$/is.exec(urlText(url)) ?? [];
  if (String(url).includes("#")) throw new ConfigError("a sqlite: URL must not contain #. Write it as %23.");
  const encoded = withoutSlashesBeforeDrive(location);
  if (/^([a-z][a-z0-9+.-]+:)?\/\/[^/]/i.test(encoded)) {
    throw new ConfigError("a sqlite: URL must not have a host. Write sqlite:/absolute/path or sqlite:./relative/path.");
  }
  refuseStrayCharacters("the path", encoded, "file");
  const path = decodePath(encoded.replace(/^\/\/\//, "/"));
  const parameters = new UrlParameters(query);
  if (path === ":memory:" || parameters.get("mode") === "memory") {
    throw new ConfigError("a sqlite: URL must name a file. For locks within one process, use the URL memory:");
  }
  // It means what Holdfast does anyway: read, write and create.
  if (parameters.get("mode") === "rwc") parameters.delete("mode");
  return { path, parameters };
}

function decodePath(encoded: string): string {
  try {
    return decodeURIComponent(encoded);
  } catch {
    throw new ConfigError("the path of a sqlite: URL must be percent-encoded. Write a percent sign as %25.");
  }
}
