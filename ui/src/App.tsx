import { useContext, useEffect, useLayoutEffect, useState } from "react";
import { Link, Redirect, Route, Switch, useLocation } from "wouter";
import { kindOf, polled, token, useQuery } from "./api/client";
import { useLiveUpdates } from "./api/events";
import { Invitation } from "./auth/Invitation";
import { Login } from "./auth/Login";
import { CallerContext, useCan } from "./auth/session";
import { signOut } from "./auth/signOut";
import { Page } from "./components/layout";
import { Empty, Load } from "./components/Load";
import { FinishedJob } from "./history/FinishedJob";
import { HistoryPage } from "./history/HistoryPage";
import { UsagePage } from "./history/UsagePage";
import logo from "./logo.svg";
import { Account } from "./pages/account/Account";
import { Enrolment } from "./pages/account/Factors";
import { Namespaces } from "./pages/admin/Namespaces";
import { Policies } from "./pages/admin/Policies";
import { Tokens } from "./pages/admin/Tokens";
import { Users } from "./pages/admin/Users";
import { Alloc } from "./pages/alloc/Alloc";
import { Allocs } from "./pages/alloc/Allocs";
import { Incident } from "./pages/fleet/Incident";
import { Incidents } from "./pages/fleet/Incidents";
import { Images } from "./pages/Images";
import { Job } from "./pages/job/Job";
import { Jobs } from "./pages/job/Jobs";
import { NewJob } from "./pages/job/NewJob";
import { Machine } from "./pages/machine/Machine";
import { Machines } from "./pages/machine/Machines";
import { Networks } from "./pages/network/Networks";
import { Node } from "./pages/node/Node";
import { Nodes } from "./pages/node/Nodes";
import { Overview } from "./pages/Overview";
import { Catalogue } from "./pages/pack/Catalogue";
import { Pack } from "./pages/pack/Pack";
import { Packs } from "./pages/pack/Packs";
import { Peers } from "./pages/Peers";
import { Project } from "./pages/project/Project";
import { Projects } from "./pages/project/Projects";
import { Queue } from "./pages/Queue";
import { Quotas } from "./pages/Quotas";
import { Recycle } from "./pages/Recycle";
import { WithKind } from "./pages/resource/kind";
import { Resource } from "./pages/resource/Resource";
import { NewResource } from "./pages/resource/ResourceEditor";
import { Kinds, Resources } from "./pages/resource/Resources";
import { Service, Services } from "./pages/service/Services";
import { Variables } from "./pages/Variables";
import { NewVm } from "./pages/vm/NewVm";
import { Vm } from "./pages/vm/Vm";
import { Vms } from "./pages/vm/Vms";
import { Backups } from "./pages/volume/Backups";
import { Volume } from "./pages/volume/Volume";
import { Volumes } from "./pages/volume/Volumes";
import { projectUrl } from "./routes";

/** menu lists the pages by section. Some need a cluster capability. */
const menu: Record<string, [path: string, name: string, capability?: string][]> = {
  Fleet: [
    ["/", "Overview", "cluster-read"],
    ["/nodes", "Nodes", "cluster-read"],
    ["/machines", "Machines", "cluster-read"],
    ["/peers", "Peers", "cluster-read"],
    ["/incidents", "Incidents", "cluster-read"],
    ["/resources/maintenance", "Maintenance", "cluster-read"],
    ["/resources/rebalance_policy", "Rebalancing", "cluster-read"],
    ["/history", "History"],
    ["/usage", "Usage"],
  ],
  Workloads: [
    ["/projects", "Projects"],
    ["/vms", "VMs"],
    ["/jobs", "Jobs"],
    ["/packs", "Packs"],
    ["/allocs", "Allocations"],
    ["/services", "Services"],
    ["/resources/load_balancer", "Load balancers"],
    ["/networks", "Networks"],
    ["/queue", "Queue"],
    ["/quotas", "Quotas"],
  ],
  Data: [
    ["/images", "Images"],
    ["/volumes", "Volumes"],
    ["/resources/bucket", "Buckets"],
    ["/resources/ceph", "Ceph", "cluster-read"],
    ["/backups", "Backups"],
    ["/resources/replication", "Replication"],
    ["/recycle", "Recycle bin"],
    ["/variables", "Variables"],
  ],
  Configuration: [
    ["/resources", "Resources"],
    ["/namespaces", "Namespaces"],
    ["/users", "Users", "admin"],
    ["/tokens", "Tokens", "admin"],
    ["/policies", "Policies", "admin"],
    ["/account", "My account"],
  ],
};

export function App({ loginError }: { loginError: unknown }) {
  const theme = useTheme();
  const caller = useQuery(
    "get",
    "/v1/auth/caller",
    { params: { query: { stale: true } } },
    // Nothing is shown until the caller is known, so retry quickly until then.
    {
      ...polled(30_000),
      refetchInterval: ({ state }) => (state.data || kindOf(state.error) === "unauthenticated" ? 30_000 : 2000),
    },
  );
  if (location.pathname === "/ui/invitation") return <Invitation />;
  if (kindOf(caller.error) === "unauthenticated") return <Login reason={loginError ?? (token.get() && caller.error)} />;
  if (!caller.data) return <Load query={caller}>{() => null}</Load>;
  return (
    <CallerContext value={caller.data}>
      <Enrolment>
        <div className="app">
          <a className="skip" href="#content">
            Skip to content
          </a>
          <Sidebar {...theme} />
          <Content />
        </div>
      </Enrolment>
    </CallerContext>
  );
}

function useTheme() {
  const preferred = () => (matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light");
  const [theme, setTheme] = useState(() => localStorage.getItem("berth.theme") ?? preferred());
  useLayoutEffect(() => void (document.documentElement.dataset.theme = theme), [theme]);
  const other = theme === "dark" ? "light" : "dark";
  const toggle = () => {
    localStorage.setItem("berth.theme", other);
    setTheme(other);
  };
  return { other, toggle };
}

function Sidebar({ other, toggle }: ReturnType<typeof useTheme>) {
  const [path] = useLocation();
  const account = useContext(CallerContext)?.token;
  const can = useCan();
  const current = Object.values(menu)
    .flat()
    .find(([href]) => `${path}/`.startsWith(`${href}/`))?.[0];
  return (
    <aside>
      <Link href="/" className="brand">
        <img src={logo} alt="" /> Berth
      </Link>
      <nav aria-label="Main">
        {Object.entries(menu).map(([section, pages]) => {
          const allowed = pages.filter(([href, , capability]) =>
            href === "/account" ? account?.login : !capability || can(capability),
          );
          return (
            allowed.length > 0 && (
              <div key={section}>
                <small>{section}</small>
                {allowed.map(([href, name]) => (
                  <Link key={href} href={href} aria-current={href === current && "page"}>
                    {name}
                  </Link>
                ))}
              </div>
            )
          );
        })}
      </nav>
      <footer className="stack">
        <small>{account ? `Signed in as ${account.name}` : "Not authenticated"}</small>
        <button onClick={toggle}>Use {other} theme</button>
        {account && <button onClick={() => void signOut(account)}>Sign out</button>}
      </footer>
    </aside>
  );
}

function Content() {
  const live = useLiveUpdates();
  const project = useContext(CallerContext)?.projects[0];
  const can = useCan();
  const [path] = useLocation();
  useEffect(() => void scrollTo(0, 0), [path]);
  return (
    <main id="content" className="stack">
      {!live && can("read", "*") && (
        <p className="notice warn" role="status">
          Live updates are interrupted. Reconnecting…
        </p>
      )}
      <Switch>
        <Route path="/">
          {can("cluster-read") ? (
            <Overview />
          ) : (
            <Redirect to={project ? projectUrl(project) : can("read", "*") ? "/jobs" : "/account"} replace />
          )}
        </Route>
        <Route path="/projects" component={Projects} />
        <Route path="/projects/:name">{({ name }) => <Project key={name} name={name} />}</Route>
        <Route path="/nodes" component={Nodes} />
        <Route path="/nodes/:id">{({ id }) => <Node key={id} id={id} />}</Route>
        <Route path="/peers" component={Peers} />
        <Route path="/incidents" component={Incidents} />
        <Route path="/incidents/:id">{({ id }) => <Incident key={id} id={Number(id)} />}</Route>
        <Route path="/machines" component={Machines} />
        <Route path="/machines/:name/:tab?">{({ name, tab }) => <Machine key={name} name={name} tab={tab} />}</Route>
        <Route path="/vms" component={Vms} />
        <Route path="/vms/new" component={NewVm} />
        <Route path="/vms/:namespace/:name/:tab?">
          {({ namespace, name, tab }) => (
            <Vm key={`${namespace}/${name}`} namespace={namespace} name={decodeURIComponent(name)} tab={tab} />
          )}
        </Route>
        <Route path="/jobs" component={Jobs} />
        <Route path="/new/vm">
          <Redirect to="/vms/new" replace />
        </Route>
        <Route path="/new/:kind?">{({ kind }) => <NewJob key={kind} kind={kind} />}</Route>
        <Route path="/jobs/:namespace/:job/:tab?">
          {({ namespace, job, tab }) => (
            <Job key={`${namespace}/${job}`} namespace={namespace} name={decodeURIComponent(job)} tab={tab} />
          )}
        </Route>
        <Route path="/packs" component={Packs} />
        <Route path="/catalogue/:name?">{({ name }) => <Catalogue key={name} name={name} />}</Route>
        <Route path="/packs/:namespace/:name/:tab?">
          {({ namespace, name, tab }) => (
            <Pack key={`${namespace}/${name}`} namespace={namespace} name={name} tab={tab} />
          )}
        </Route>
        <Route path="/allocs" component={Allocs} />
        <Route path="/allocs/:id/:tab?">{({ id, tab }) => <Alloc key={id} id={id} tab={tab} />}</Route>
        <Route path="/services" component={Services} />
        <Route path="/services/:namespace/:name">
          {({ namespace, name }) => <Service namespace={namespace} name={decodeURIComponent(name)} />}
        </Route>
        <Route path="/events">{() => <Redirect to="/history" replace />}</Route>
        <Route path="/history/jobs/:id">{({ id }) => <FinishedJob key={id} id={id} />}</Route>
        <Route path="/history/:tab?">{({ tab }) => <HistoryPage tab={tab} />}</Route>
        <Route path="/usage" component={UsagePage} />
        <Route path="/resources" component={Kinds} />
        <Route path="/resources/:kind">
          {({ kind }) => (
            <WithKind key={kind} name={kind}>
              {(kind) => <Resources kind={kind} />}
            </WithKind>
          )}
        </Route>
        <Route path="/resources/:kind/new">
          {({ kind }) => (
            <WithKind key={kind} name={kind}>
              {(kind) => <NewResource kind={kind} />}
            </WithKind>
          )}
        </Route>
        <Route path="/resources/:kind/:namespace/:name/:tab?">
          {({ kind, namespace, name, tab }) => (
            <WithKind key={`${kind}/${namespace}/${name}`} name={kind}>
              {(kind) => <Resource kind={kind} namespace={namespace} name={decodeURIComponent(name)} tab={tab} />}
            </WithKind>
          )}
        </Route>
        <Route path="/namespaces" component={Namespaces} />
        <Route path="/account" component={Account} />
        <Route path="/users" component={Users} />
        <Route path="/tokens" component={Tokens} />
        <Route path="/policies" component={Policies} />
        <Route path="/queue" component={Queue} />
        <Route path="/quotas" component={Quotas} />
        <Route path="/images/:tab?">{({ tab }) => <Images tab={tab} />}</Route>
        <Route path="/backups" component={Backups} />
        <Route path="/volumes" component={Volumes} />
        <Route path="/volumes/:namespace/:name">
          {({ namespace, name }) => <Volume namespace={namespace} name={name} />}
        </Route>
        <Route path="/networks" component={Networks} />
        <Route path="/recycle" component={Recycle} />
        <Route path="/variables" component={Variables} />
        <Route>
          <Page title="Page not found">
            <Empty>Choose a page from the menu.</Empty>
          </Page>
        </Route>
      </Switch>
    </main>
  );
}
