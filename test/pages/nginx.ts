/** Configures nginx from the text of the guide, so that the two can't differ. */
import * as fs from "node:fs"
import { join } from "node:path"
import { root } from "../../scripts/files.ts"

/** The guide's `server` block, which forwards to the upstream `app`. */
export const serverOfGuide = (): string =>
  /^```nginx\n(.*?)^```/ms.exec(fs.readFileSync(join(root, "docs", "guide", "web.md"), "utf8"))![1]!

/** Writes a configuration that keeps nginx in one process, and its files in `home`. Returns the arguments of nginx. */
export const configureNginx = (home: string, appPorts: ReadonlyArray<number>, server: string): Array<string> => {
  const config = `
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
  access_log off;
  ${["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path temp;`).join(" ")}
  upstream app { ${appPorts.map((port) => `server 127.0.0.1:${port};`).join(" ")} }
  ${server}
}`
  fs.writeFileSync(join(home, "nginx.conf"), config)
  return ["-p", home, "-c", "nginx.conf", "-e", "stderr"]
}
