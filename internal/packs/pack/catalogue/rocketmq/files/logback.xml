<configuration>
  <appender name="console" class="ch.qos.logback.core.ConsoleAppender">
    <target>System.err</target>
    <encoder><pattern>%d{ISO8601} %p %c{0} - %m%n%ex{1}</pattern></encoder>
  </appender>
  <logger name="RocketmqTransaction" level="error"/> <!-- warns about each empty poll -->
  <logger name="RocketmqRemoting" level="error"/> <!-- and each idle connection -->
  <root level="${level}"><appender-ref ref="console"/></root>
</configuration>
