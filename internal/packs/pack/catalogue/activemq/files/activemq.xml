<beans xmlns="http://www.springframework.org/schema/beans" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
  xsi:schemaLocation="http://www.springframework.org/schema/beans http://www.springframework.org/schema/beans/spring-beans-2.0.xsd
    http://activemq.apache.org/schema/core http://activemq.apache.org/schema/core/activemq-core.xsd">

  <broker xmlns="http://activemq.apache.org/schema/core" brokerName="m{{ .alloc.index }}" dataDirectory="/data/activemq" useJmx="false" start="false">
    <destinationPolicy>
      <policyMap>
        <policyEntries>
          <!-- A forwarded message returns to another broker if its consumer has gone. -->
          <policyEntry queue="&gt;" enableAudit="false">
            <networkBridgeFilterFactory>
              <conditionalNetworkBridgeFilterFactory replayWhenNoConsumers="true"/>
            </networkBridgeFilterFactory>
          </policyEntry>
        </policyEntries>
      </policyMap>
    </destinationPolicy>

    <!-- KahaDB does not recover from a failed write without a restart. -->
    <ioExceptionHandler><defaultIOExceptionHandler ignoreNoSpaceErrors="false"/></ioExceptionHandler>

    {{- if .alloc.index }}
    <!-- Each broker connects to those with lower indexes, so scaling changes no running broker. -->
    <networkConnectors>
      {{- range .alloc.index }}
      <networkConnector name="m{{ $.alloc.index }}-m{{ . }}" duplex="true" messageTTL="-1" consumerTTL="1" decreaseNetworkConsumerPriority="true"
        uri="static:(tcp://m{{ . }}.{{ env "DOMAIN" }}:{{ $.alloc.ports.openwire.port }})?maxReconnectDelay=5000" userName="network"/>
      {{- end }}
    </networkConnectors>
    {{- end }}

    <persistenceAdapter>
      <kahaDB directory="/data/activemq/kahadb" journalMaxFileLength="16mb" checkForCorruptJournalFiles="true"/>
    </persistenceAdapter>

    <sslContext>
      <sslContext keyStore="file:/secrets/server.p12" keyStoreType="PKCS12" keyStorePassword="member"/>
    </sslContext>

    <systemUsage>
      <systemUsage sendFailIfNoSpaceAfterTimeout="30000">
        <memoryUsage><memoryUsage percentOfJvmHeap="50"/></memoryUsage>
        <storeUsage><storeUsage percentLimit="70"/></storeUsage>
        <tempUsage><tempUsage percentLimit="15"/></tempUsage>
      </systemUsage>
    </systemUsage>

    <transportConnectors>
      <transportConnector name="openwire" uri="tcp://0.0.0.0:{{ .alloc.ports.openwire.port }}?maximumConnections=1000&amp;wireFormat.maxFrameSize=33554432"/>
      <transportConnector name="tls" uri="ssl://0.0.0.0:{{ .alloc.ports.tls.port }}?maximumConnections=1000&amp;wireFormat.maxFrameSize=33554432"/>
      <transportConnector name="stomp-tls" uri="stomp+ssl://0.0.0.0:{{ .alloc.ports.stomp_tls.port }}?maximumConnections=1000&amp;wireFormat.maxFrameSize=33554432"/>
      <transportConnector name="stomp" uri="stomp://0.0.0.0:{{ .alloc.ports.stomp.port }}?maximumConnections=1000&amp;wireFormat.maxFrameSize=33554432"/>
    </transportConnectors>
  </broker>
</beans>
