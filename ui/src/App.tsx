import { useContext, useEffect, useRef, useState } from "react";
import { Redirect, Route, Switch, useLocation } from "wouter";
import { kindOf, polled, queries, token, useQuery } from "./api/client";
import { useLiveUpdates } from "./api/events";
import { Invitation } from "./auth/Invitation";
import { Login } from "./auth/Login";
import { CallerContext, soleProject, useCan } from "./auth/session";
import { Page } from "./components/layout";
import { Empty, Load, ReplyWarnings } from "./components/Load";
import { FinishedJob } from "./history/FinishedJob";
import { HistoryPage } from "./history/HistoryPage";
import { ReplayPage } from "./history/ReplayPage";
import { UsagePage } from "./history/UsagePage";
import { Account } from "./pages/account/Account";
import { Enrolment } from "./pages/account/Factors";
import { Namespaces } from "./pages/admin/Namespaces";
import { Policies } from "./pages/admin/Policies";
import { Tokens } from "./pages/admin/Tokens";
import { Users } from "./pages/admin/Users";
import { Alloc } from "./pages/alloc/Alloc";
import { Allocs } from "./pages/alloc/Allocs";
import { Capacity } from "./pages/capacity/Capacity";
import { Incident } from "./pages/fleet/Incident";
import { Incidents } from "./pages/fleet/Incidents";
import { Scheduling } from "./pages/fleet/Scheduling";
import { Images } from "./pages/Images";
import { Job } from "./pages/job/Job";
import { Jobs } from "./pages/job/Jobs";
import { NewJob } from "./pages/job/NewJob";
import { Machine } from "./pages/machine/Machine";
import { Machines } from "./pages/machine/Machines";
import { Networks } from "./pages/network/Networks";
import { NetworkTree } from "./pages/node/NetworkTree";
import { Node } from "./pages/node/Node";
import { Nodes } from "./pages/node/Nodes";
import { Power } from "./pages/node/Power";
import { Overview } from "./pages/Overview";
import { Catalogue, UploadPack } from "./pages/pack/Catalogue";
import { Pack } from "./pages/pack/Pack";
import { Packs } from "./pages/pack/Packs";
import { Peers } from "./pages/Peers";
import { ProblemsPage } from "./pages/Problems";
import { Project } from "./pages/project/Project";
import { Projects } from "./pages/project/Projects";
import { Queue } from "./pages/Queue";
import { Quotas } from "./pages/Quotas";
import { Recycle } from "./pages/Recycle";
import { WithKind } from "./pages/resource/kind";
import { NewResource, Resource } from "./pages/resource/Resource";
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
import { ProjectContext, WithProject } from "./shell/project";
import { Sidebar } from "./shell/Sidebar";
import { useTheme } from "./shell/theme";
import { TopBar } from "./shell/TopBar";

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
  // A query without data loses its error while it is fetched again, which must not discard a login in progress.
  const [failure, setFailure] = useState<unknown>(null);
  const error = caller.isPending ? failure : caller.error;
  if (error !== failure) setFailure(error);
  if (location.pathname === "/ui/invitation") return <Invitation />;
  if (kindOf(error) === "unauthenticated") return <Login reason={loginError ?? (token.get() && caller.error)} />;
  if (!caller.data) return <Load query={caller}>{() => null}</Load>;
  return (
    <CallerContext value={caller.data}>
      <Enrolment>
        <WithProject>
          <div className="app">
            <a className="skip" href="#content">
              Skip to content
            </a>
            <Sidebar />
            <TopBar {...theme} />
            <Content />
          </div>
        </WithProject>
      </Enrolment>
    </CallerContext>
  );
}

/** Home leads a user who cannot see the overview to a project, without choosing among several. */
function Home() {
  const [can, { project }] = [useCan(), useContext(ProjectContext)];
  const caller = useContext(CallerContext);
  const projects = caller?.projects ?? [];
  if (can("cluster-read")) return <Overview />;
  const own = soleProject(caller) ?? projects.find((name) => name === project);
  const other = projects.length > 0 ? "/projects" : can("read", "*") ? "/jobs" : "/account";
  return <Redirect to={own ? projectUrl(own) : other} replace />;
}

function Content() {
  const live = useLiveUpdates();
  const can = useCan();
  const [path] = useLocation();
  const main = useRef<HTMLElement>(null);
  const previous = useRef(path);
  useEffect(() => {
    // The stream is also refused once the user has lost all access.
    if (!live) void queries.invalidateQueries({ queryKey: ["get", "/v1/auth/caller"] });
  }, [live]);
  useEffect(() => {
    scrollTo(0, 0);
    // After a link has opened a page, the keyboard continues in its content.
    if (path !== previous.current && !main.current!.contains(document.activeElement))
      main.current!.focus({ preventScroll: true });
    previous.current = path;
  }, [path]);
  return (
    <main id="content" className="stack" ref={main} tabIndex={-1}>
      {!live && can("read", "*") && (
        <p className="notice warn" role="status">
          Live updates are interrupted. Reconnecting…
        </p>
      )}
      <ReplyWarnings />
      <Switch>
        <Route path="/" component={Home} />
        <Route path="/projects" component={Projects} />
        <Route path="/projects/:name">{({ name }) => <Project key={name} name={name} />}</Route>
        <Route path="/nodes" component={Nodes} />
        <Route path="/nodes/:id">{({ id }) => <Node key={id} id={id} />}</Route>
        <Route path="/capacity" component={Capacity} />
        <Route path="/power" component={Power} />
        <Route path="/replay" component={ReplayPage} />
        <Route path="/scheduling" component={Scheduling} />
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
        <Route path="/new/vm">{() => <Redirect to={`/vms/new${location.search}`} replace />}</Route>
        <Route path="/new/:kind?">{({ kind }) => <NewJob key={kind} kind={kind} />}</Route>
        <Route path="/jobs/:namespace/:job/:tab?">
          {({ namespace, job, tab }) => (
            <Job key={`${namespace}/${job}`} namespace={namespace} name={decodeURIComponent(job)} tab={tab} />
          )}
        </Route>
        <Route path="/packs" component={Packs} />
        <Route path="/packs/upload" component={UploadPack} />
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
        <Route path="/problems" component={ProblemsPage} />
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
        <Route path="/topology" component={NetworkTree} />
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
