<Server port="-1">
  <Service name="Catalina">
    <Connector address="{{ env "SERVER_ADDRESS" }}" port="{{ env "PORT" }}" bindOnInit="false"/>
    <Engine name="Catalina" defaultHost="localhost">
      <Host name="localhost" appBase="webapps" autoDeploy="false" deployOnStartup="false" failCtxIfServletStartFails="true">
        <Valve className="org.apache.catalina.valves.HealthCheckValve" path="/.berth/deployed"/>
        <Valve className="org.apache.catalina.valves.RemoteIpValve"/>
        <Valve className="org.apache.catalina.valves.ErrorReportValve" showReport="false" showServerInfo="false"/>
        <Context path="" docBase="ROOT">
          <!-- Converts javax.servlet to jakarta.servlet while loading classes, so older WARs run too. -->
          <Loader jakartaConverter="TOMCAT"/>
        </Context>
      </Host>
    </Engine>
  </Service>
</Server>
