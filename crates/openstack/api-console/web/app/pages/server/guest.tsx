// A server's log, screen and serial port.

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { here, useQuery } from "../../lib/address";
import { type ApiError, asApiError, compute, post } from "../../lib/http";
import { useFetch } from "../../lib/load";
import type { Server } from "../../lib/openstack";
import { factsOf } from "../../lib/server-facts";
import { Empty, Problem, Section, When } from "../../parts/page";

const LINES = 1000;
const CONTROL_SEQUENCES =
  // biome-ignore lint/suspicious/noControlCharactersInRegex: the pattern strips them
  /\x1b(\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b\n]*(\x07|\x1b\\)?|[ -/]*[0-~])|[\x00-\x08\x0b-\x1f\x7f\u202a-\u202e\u2066-\u2069]/g;

export function Log({ id }: { id: string }) {
  const fetchLog = () =>
    post<{ output: string }>(compute(`servers/${id}/action`), { "os-getConsoleOutput": { length: LINES } });
  const loaded = useFetch(id, [`server/${id}`], fetchLog);
  const box = useRef<HTMLPreElement>(null);
  useLayoutEffect(() => box.current?.scrollTo(0, box.current.scrollHeight), [loaded.value?.output]);
  return (
    <Section
      title="Console log"
      actions={
        <button type="button" onClick={loaded.reload}>
          Refresh
        </button>
      }
    >
      <When loaded={loaded}>
        {({ output }) =>
          output ? (
            // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard has to scroll it
            <pre ref={box} class="log" tabIndex={0}>
              {output.replace(CONTROL_SEQUENCES, "")}
            </pre>
          ) : (
            <Empty>The log is empty.</Empty>
          )
        }
      </When>
    </Section>
  );
}

/** Whether the console shows the screen, rather than the serial port. */
export function useIsScreen(server: Server | undefined): boolean {
  const [{ seat: chosen }] = useQuery(); // compatibility: the URL parameter's name
  return chosen ? chosen === "screen" : Boolean(server && factsOf(server).prefers_screen);
}

export function Console({ server }: { server: Server }) {
  const isScreen = useIsScreen(server);
  const [attempt, setAttempt] = useState(0);
  const [state, setState] = useState<{ query?: string; error?: ApiError }>({});
  const runs = ["ACTIVE", "PAUSED", "RESCUE", "VERIFY_RESIZE", "REBOOT", "MIGRATING"].includes(server.status);
  useEffect(() => {
    let isWanted = runs;
    setState({});
    const remote_console = isScreen ? { protocol: "vnc", type: "novnc" } : { protocol: "serial", type: "serial" };
    if (runs) {
      post<{ remote_console: { url: string } }>(compute(`servers/${server.id}/remote-consoles`), {
        remote_console,
      }).then(
        (result) => isWanted && setState({ query: new URL(result.remote_console.url).search }),
        (error) => isWanted && setState({ error: asApiError(error) }),
      );
    }
    return () => {
      isWanted = false;
    };
  }, [server.id, isScreen, attempt, runs]);
  const otherConsole = here({ seat: isScreen ? "serial" : "screen" }); // compatibility
  const title = isScreen ? "VNC console" : "Serial console";
  const actions = (
    <>
      <a class="button" href={otherConsole}>
        {isScreen ? "Serial console" : "VNC console"}
      </a>
      <button type="button" onClick={() => setAttempt(attempt + 1)}>
        Reconnect
      </button>
    </>
  );
  return (
    <Section title={title} actions={actions}>
      <Problem error={state.error} />
      {!runs && (
        <Empty>
          {server.status === "BUILD"
            ? "The console opens when the server starts."
            : "The server is not running. Start it to use its console."}
        </Empty>
      )}
      {state.query && (
        <iframe key={state.query} title={`${title} of ${server.name}`} src={`/console${state.query}&within=page`} />
      )}
      {state.query && (
        <p>
          <small>
            All keys go to the server. <kbd>Shift</kbd>+<kbd>Esc</kbd> brings you back here.
          </small>
        </p>
      )}
    </Section>
  );
}
